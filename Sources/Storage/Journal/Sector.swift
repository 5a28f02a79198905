private import HoldfastBytes
internal import HoldfastPlatform

/// The format of a journal: every byte of its files.
///
/// A journal is the files `journal.0`, `journal.1`, ... of one directory, all of the same size. Numbers are big-endian.
/// A file is a sequence of pages of 4,096 bytes, and a page has eight sectors of 512 bytes. A disk writes a sector
/// completely or not at all, so each sector has its own checksum:
///
/// ```text
///  0       8       16    20    24    28    32                              512
///  ┌───────┬───────┬─────┬─────┬─────┬─────┬───────────────────────────────┐
///  │ check │number │index│ size│ mark│files│ 480 bytes of content          │
///  └───────┴───────┴─────┴─────┴─────┴─────┴───────────────────────────────┘
///
///  check   8  XXH3-64 (seed 0) of bytes 8 to 511, XOR the high and the low half of the journal's ID,
///             XOR place, which is the file's index × 2³² + the sector's offset in the file
///  number  8  the record's number
///  index   4  the sector's index in its record, from 0
///  size    4  the bytes of the record's content, which is spread over ⌈size / 480⌉ sectors, at least one
///  mark    4  a number of the caller, which the reader gets back
///  files   4  how many files the journal had when the record was written
/// ```
///
/// The first page of a file is a record with the number 0. Its content is the text `Holdfast journal` (16 bytes), the
/// version 1 (4), the journal's ID (16) and the size of each file (8). It is written once, before the file has its
/// name, and looks the same in every version.
///
/// All other records have consecutive numbers, from any number above 0. A record begins at the start of a page and ends
/// in the same file, so that one sync is enough and no page with an acknowledged record is written again. The rest of
/// its last page is zeros. The next record begins at the next page, or at the second page of any file without a record
/// that is still needed. After the newest record of a file, there are zeros or older records.
///
/// **Reading.** The caller knows the number up to which it has no need of records. Check every sector of every file and
/// collect the valid ones by number: a record is whole when all its sectors are there. All whole records above the
/// caller's number, in the order of their numbers, are the journal. There is one writer, and it syncs each record
/// before it writes the next one. Therefore only the record with the highest number can be unfinished:
///
/// - It is **torn** if one of its sectors is still as it was before: all zeros, or valid with another number.
/// - Any other record that is not whole is **damaged**, or has been freed since the caller learnt its number.
/// - A record of one sector leaves no trace if that sector is damaged. So, at the end, look at the places where the
///   next record can begin. A sector there that is neither valid nor all zeros is damage. So is a first page that is
///   not valid in a file without needed records.
/// - A disk can lose a whole sector of the last record, and return its old content. The record then looks torn, or as
///   if it had never been written. The files alone cannot show this.
/// - Fewer files than `files` says, or a gap between their names: a file is missing.
struct Sector {
    var number: UInt64
    var index: Int
    /// The size in bytes of the whole record's content, across all its sectors.
    var contentSize: Int
    var mark: UInt32
    var files: Int

    static let size = 512
    static let headerSize = 32
    static let contentSizeMax = size - headerSize
    static let pageSize = 4096

    /// The number of sectors in a record.
    static func count(contentSize: Int) -> Int { max(1, (contentSize + contentSizeMax - 1) / contentSizeMax) }

    /// The size of a record in the file, in whole pages.
    static func recordSize(contentSize: Int) -> Int {
        (count(contentSize: contentSize) * size + pageSize - 1) / pageSize * pageSize
    }

    /// The file offset at which this sector's record starts, given the sector's own `offset`; negative if the sector's
    /// index is impossible at that offset.
    func recordStart(_ offset: Int) -> Int { offset - index * Self.size }
}

extension Sector {
    /// Writes the header of the sector at `start` of a buffer that already has the content.
    ///
    /// It is inlined, because a function call per sector would cost almost as much as writing the header.
    @inline(__always) func seal(_ buffer: inout PageBuffer, at start: Int, _ place: Place) {
        var header = buffer.mutableBytes(at: start, size: Self.headerSize)
        header.storeBytes(of: number.bigEndian, toByteOffset: 8, as: UInt64.self)
        header.storeBytes(of: (UInt64(index) << 32 | UInt64(contentSize)).bigEndian, toByteOffset: 16, as: UInt64.self)
        header.storeBytes(of: (UInt64(mark) << 32 | UInt64(files)).bigEndian, toByteOffset: 24, as: UInt64.self)
        let hash = XXH3.hash64(buffer.bytes(at: start + 8, size: Self.size - 8))
        header = buffer.mutableBytes(at: start, size: Self.headerSize)
        header.storeBytes(of: (hash ^ place.key).bigEndian, as: UInt64.self)
    }

    /// Decodes a sector; returns nil unless this journal wrote it at this place.
    init?(_ bytes: Span<UInt8>, _ place: Place) {
        guard bytes.count == Self.size,
            bytes.bigEndian(at: 0) == XXH3.hash64(bytes.extracting(8..<Self.size)) ^ place.key
        else { return nil }
        number = bytes.bigEndian(at: 8)
        let indexAndSize = bytes.bigEndian(at: 16)
        index = Int(indexAndSize >> 32)
        contentSize = Int(indexAndSize & 0xFFFF_FFFF)
        let markAndFiles = bytes.bigEndian(at: 24)
        mark = UInt32(markAndFiles >> 32)
        files = Int(markAndFiles & 0xFFFF_FFFF)
        guard index < Self.count(contentSize: contentSize), recordStart(place.offset) >= 0,
            recordStart(place.offset) % Self.pageSize == 0
        else { return nil }
    }
}

/// The location of a sector.
struct Place {
    var id: JournalID
    var file: Int
    var offset: Int

    /// A value that is XORed into the checksum, so that a misdirected sector or one from another journal is invalid.
    var key: UInt64 { id.high ^ id.low ^ UInt64(file) << 32 ^ UInt64(offset) }
}

/// The content of a file's first page.
struct FileHeader {
    var id: JournalID
    var fileSize: Int
    var version = Self.currentVersion

    static let currentVersion: UInt32 = 1
    private static let text = Array("Holdfast journal".utf8)

    var encoded: [UInt8] {
        var bytes = Self.text
        bytes.append(bigEndian: version)
        bytes.append(bigEndian: id.high)
        bytes.append(bigEndian: id.low)
        bytes.append(bigEndian: UInt64(fileSize))
        return bytes
    }

    init(id: JournalID, fileSize: Int) {
        self.id = id
        self.fileSize = fileSize
    }

    /// Decodes the first sector of the file with this index, of any journal; returns nil if it is damaged.
    init?(_ bytes: Span<UInt8>, file: Int) {
        guard bytes.count == Sector.size else { return nil }
        let content = bytes.extracting(Sector.headerSize..<Sector.size)
        let id = JournalID(high: content.bigEndian(at: 20), low: content.bigEndian(at: 28))
        guard content.extracting(0..<16).array == Self.text,
            let sector = Sector(bytes, Place(id: id, file: file, offset: 0)), sector.number == 0
        else { return nil }
        self.id = id
        version = UInt32(content.bigEndian(at: 16) >> 32)
        fileSize = Int(truncatingIfNeeded: content.bigEndian(at: 36))
    }
}
