private import HoldfastPlatform

/// The writing side of a write-ahead journal: consecutively numbered records in preallocated files that are recycled.
///
/// The files are filled with zeros when they are created, so a write changes no file system metadata and a record costs
/// one write and one data sync. Each record starts on a page boundary and lies within one file, and there is a single
/// writer that syncs each record before it writes the next. Two invariants follow: a page that holds a durable record
/// is not written again until the record has been freed, and after a crash only the newest record can be torn. Any
/// other incomplete record that is still needed is damage.
///
/// Start a record with ``beginRecord()``, and add its content with ``add(_:)``. The record is durable when
/// ``write(mark:usesReserve:staysInFile:)`` returns. After a checkpoint, ``free(through:)`` allows the files of older
/// records to be reused. One free file is held in reserve for records that only delete data.
///
/// A journal is never appended to after a restart. Read its records with ``read(in:id:after:besideWriter:_:)``, apply
/// them to the data file, remove the files, and create a new journal.
///
/// `Sector.swift` describes the format.
package struct Journal: ~Copyable, Sendable {
    /// The sizes of a journal.
    package struct Limits: Sendable, Hashable {
        /// The size of each file, which must be a multiple of 4,096 bytes between 8 KiB and 1 GiB.
        package var fileSizeBytes: Int
        /// The number of files, including the reserve; at least two.
        package var files = 4

        package init(fileSizeBytes: Int = 3 << 19) { self.fileSizeBytes = fileSizeBytes }
    }

    package let id: JournalID
    package let limits: Limits
    /// The number that the next record gets.
    package private(set) var nextNumber: UInt64

    private var disk: any JournalDisk
    /// For each file, the number of its last record; 0 for none.
    private var lastRecordNumbers: [UInt64] = []
    /// The file for the next record, and the offset in it.
    private var activeFile = 0
    private var offset = Sector.pageSize
    private var freedThrough: UInt64
    private var failure: SystemError?

    /// Space for one file header page, followed by the record that is being built, in its on-disk form.
    private var buffer: PageBuffer
    /// The content size in bytes of the record that is being built; nil if no record has been begun.
    private var contentSize: Int?

    /// Creates a new journal in a directory, usually 6 MiB of zeros.
    ///
    /// On return, its files are on the disk. Store ``id`` durably before the first record, so that a missing journal
    /// is detected.
    ///
    /// - Parameters:
    ///   - directory: Where the files go.
    ///   - first: The number of the first record, above 0.
    ///   - limits: How large the files are, and how many there can be.
    ///   - prefersDirect: Whether to bypass the page cache (`O_DIRECT | O_DSYNC`) where the file system
    ///     takes that.
    /// - Returns: The journal, without records.
    /// - Throws: ``JournalError/exists(path:)`` where there are files already, and ``JournalError/system(_:)``, also
    ///   for a full disk. No new file is left then.
    package static func create(
        in directory: String,
        first: UInt64,
        limits: Limits = Limits(),
        prefersDirect: Bool = false
    ) throws(JournalError) -> Journal {
        if let index = fileIndices(in: directory).first {
            throw .exists(path: JournalDirectory.path(index, in: directory))
        }
        do throws(JournalError) {
            let disk = JournalDirectory(path: directory, prefersDirect: prefersDirect)
            return try Journal(on: disk, id: .random(), first: first, limits: limits)
        } catch {
            try? removeFiles(in: directory)
            throw error
        }
    }

    /// Creates a journal and its files on `disk`, which must not have a journal yet.
    package init(on disk: any JournalDisk, id: JournalID, first: UInt64, limits: Limits) throws(JournalError) {
        let size = limits.fileSizeBytes
        precondition(
            size % Sector.pageSize == 0 && size >= 2 * Sector.pageSize && size <= 1 << 30,
            "journal files of \(size) bytes"
        )
        precondition((2...Self.filesMax).contains(limits.files), "a journal of \(limits.files) files")
        precondition(first > 0, "records are numbered from 1")
        self.disk = disk
        self.id = id
        self.limits = limits
        nextNumber = first
        freedThrough = first - 1
        buffer = PageBuffer(count: size)
        do throws(SystemError) {
            for _ in 0..<limits.files { try addFile() }
        } catch {
            throw .system(error)
        }
    }

    // MARK: Records

    /// The maximum size of a record's content: about 1.4 MiB for files of 1.5 MiB.
    package var contentSizeMax: Int {
        (limits.fileSizeBytes - Sector.pageSize) / Sector.size * Sector.contentSizeMax
    }

    /// Starts a record without content, and discards an open record that was not written.
    package mutating func beginRecord() { contentSize = 0 }

    /// Adds bytes to the content of the record that ``beginRecord()`` started.
    ///
    /// The bytes are copied once, to their place in the record's stored form.
    /// ``write(mark:usesReserve:staysInFile:)`` throws if the record is too long.
    package mutating func add(_ bytes: Span<UInt8>) {
        guard let size = contentSize else { preconditionFailure("\(bytes.count) bytes for a record that is not open") }
        contentSize = size + bytes.count
        guard size + bytes.count <= contentSizeMax else { return }
        let (sector, used) = size.quotientAndRemainder(dividingBy: Sector.contentSizeMax)
        var offset = Sector.pageSize + sector * Sector.size + Sector.headerSize + used
        var room = Sector.contentSizeMax - used
        var rest = bytes
        while !rest.isEmpty {
            buffer.copy(rest.extracting(first: room), to: offset)
            rest = rest.extracting(droppingFirst: room)
            offset += room + Sector.headerSize
            room = Sector.contentSizeMax
        }
    }

    /// Writes the open record; on return, the record is on the disk.
    ///
    /// It costs one write, of 4 KiB for up to 3,840 bytes of content, and one sync.
    ///
    /// - Parameters:
    ///   - mark: Passed to the reader with the content.
    ///   - usesReserve: Whether the record may use the last free file, which is reserved for records that only delete.
    ///   - staysInFile: Whether no other file may be overwritten if the active one is full.
    /// - Returns: The record's number.
    /// - Throws: ``JournalError/tooLong(contentSize:contentSizeMax:)``, ``JournalError/full`` and
    ///   ``JournalError/failed(_:)``.
    package mutating func write(
        mark: UInt32 = 0,
        usesReserve: Bool = false,
        staysInFile: Bool = false
    ) throws(JournalError) -> UInt64 {
        guard let contentSize else { preconditionFailure("record \(nextNumber) is not open") }
        if let failure { throw .failed(failure) }
        guard contentSize <= contentSizeMax else {
            throw .tooLong(contentSize: contentSize, contentSizeMax: contentSizeMax)
        }
        let size = Sector.recordSize(contentSize: contentSize)
        guard fits(size) || !staysInFile else { throw .full }
        try selectFile(for: size, usesReserve: usesReserve)
        sealSectors(contentSize: contentSize, mark: mark)
        do throws(SystemError) {
            try disk.write(buffer.bytes(at: Sector.pageSize, size: size), to: activeFile, at: offset)
            try disk.sync(activeFile)
        } catch {
            failure = error
            throw .failed(error)
        }
        self.contentSize = nil
        offset += size
        lastRecordNumbers[activeFile] = nextNumber
        nextNumber += 1
        return nextNumber - 1
    }

    /// Writes the header and checksum of each sector of the buffered record, and pads its last page with zeros.
    private mutating func sealSectors(contentSize: Int, mark: UInt32) {
        let count = Sector.count(contentSize: contentSize)
        let end =
            Sector.pageSize + (count - 1) * Sector.size + Sector.headerSize
            + contentSize - (count - 1) * Sector.contentSizeMax
        buffer.clear(at: end, size: Sector.pageSize + Sector.recordSize(contentSize: contentSize) - end)
        var sector = Sector(
            number: nextNumber,
            index: 0,
            contentSize: contentSize,
            mark: mark,
            files: lastRecordNumbers.count
        )
        var place = Place(id: id, file: activeFile, offset: offset)
        for index in 0..<count {
            sector.index = index
            sector.seal(&buffer, at: Sector.pageSize + index * Sector.size, place)
            place.offset += Sector.size
        }
    }

    // MARK: Files

    /// Whether a record with `contentSize` bytes can be written without using the file reserved for deletions.
    package func hasRoom(contentSize: Int) -> Bool {
        hasRoom(for: Sector.recordSize(contentSize: contentSize), usesReserve: false)
    }

    /// Whether a record of `size` bytes on disk can be written; unless `usesReserve` is true, one file must stay free.
    private func hasRoom(for size: Int, usesReserve: Bool) -> Bool {
        let fits = fits(size)
        return freeFileCount(besides: fits ? activeFile : nil) >= (fits ? 0 : 1) + (usesReserve ? 0 : 1)
    }

    /// Whether the active file has room for `size` more bytes.
    private func fits(_ size: Int) -> Bool { size <= limits.fileSizeBytes - offset }

    /// Whether a file was removed or replaced externally, so that its records would not survive a crash.
    package var hasLostFile: Bool { disk.hasLostFile }

    /// Whether a file other than the active one has unfreed records, which means that a checkpoint is due.
    package var hasFullFile: Bool { lastRecordNumbers.indices.contains { $0 != activeFile && !isFree($0) } }

    private func isFree(_ file: Int) -> Bool { lastRecordNumbers[file] <= freedThrough }

    private func freeFileCount(besides file: Int?) -> Int {
        lastRecordNumbers.indices.count { $0 != file && isFree($0) }
    }

    /// Frees the records up to `number`, so that files that contain only such records can be reused.
    ///
    /// Call this only after the records are durable in the data file.
    package mutating func free(through number: UInt64) {
        precondition(number < nextNumber, "record \(number) is to be freed, and the next one is \(nextNumber)")
        freedThrough = max(freedThrough, number)
    }

    /// Finds room for a record of `size` bytes, and changes to the next free file if necessary.
    private mutating func selectFile(for size: Int, usesReserve: Bool) throws(JournalError) {
        guard hasRoom(for: size, usesReserve: usesReserve) else { throw .full }
        guard !fits(size), let next = lastRecordNumbers.indices.first(where: { isFree($0) }) else { return }
        activeFile = next
        offset = Sector.pageSize
    }

    private mutating func addFile() throws(SystemError) {
        let header = FileHeader(id: id, fileSize: limits.fileSizeBytes).encoded
        buffer.clear(at: 0, size: Sector.pageSize)
        buffer.copy(header.span, to: Sector.headerSize)
        let index = lastRecordNumbers.count
        Sector(number: 0, index: 0, contentSize: header.count, mark: 0, files: index + 1)
            .seal(&buffer, at: 0, Place(id: id, file: index, offset: 0))
        var disk = disk
        try disk.makeFile(index, header: buffer.bytes(at: 0, size: Sector.pageSize), size: limits.fileSizeBytes)
        self.disk = disk
        lastRecordNumbers.append(0)
    }

    /// Removes all files of a journal, and returns when they are gone from the disk.
    ///
    /// Call it only once the data file has all the journal's records. Only the store's writer may call it, because it
    /// lists the directory, which an open store interprets as the start of an external copy.
    package static func removeFiles(in directory: String) throws(JournalError) {
        // There are usually no files, and listing the directory once is faster than probing each name.
        if let names = try? FileSystem.names(in: directory), !names.contains(where: JournalDirectory.isJournalFile) {
            return
        }
        try system { () throws(SystemError) in
            let paths = fileIndices(in: directory).map { JournalDirectory.path($0, in: directory) }
            let all = paths + [JournalDirectory.temporaryPath(in: directory)].filter(FileSystem.exists)
            for path in all { try FileSystem.remove(path) }
            if !all.isEmpty { try FileSystem.syncDirectory(directory) }
        }
    }

    /// The maximum number of files in a journal.
    static let filesMax = 16

    /// The indices of the journal files in a directory, in order.
    ///
    /// This probes each possible name instead of listing the directory, because an open store interprets a listing as
    /// the start of a copy.
    static func fileIndices(in directory: String) -> [Int] {
        (0..<filesMax).filter { FileSystem.exists(JournalDirectory.path($0, in: directory)) }
    }
}
