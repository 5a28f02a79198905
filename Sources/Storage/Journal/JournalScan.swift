private import Glibc
private import HoldfastBytes
private import HoldfastPlatform

/// The result of scanning the files of a journal once.
struct JournalScan {
    /// The location and header of one record, and how many of its sectors the scan has found intact.
    struct ScannedRecord {
        var file: Int
        /// The record's offset in the file.
        var start: Int
        var sector: Sector
        var validSectors = 0

        var sectors: Int { Sector.count(contentSize: sector.contentSize) }
        var isComplete: Bool { validSectors == sectors }
        /// The file offset just after this record's last page, where the next record can start.
        var end: Int { start + Sector.recordSize(contentSize: sector.contentSize) }
    }

    private let id: JournalID
    /// The files by index; nil for those that cannot be opened.
    private var files: [File?] = []
    /// The indices of the files whose header page is valid.
    private var filesWithValidHeader: Set<Int> = []
    private var fileSize = 0
    /// All records by number, including those that are not needed any more.
    private(set) var records: [UInt64: ScannedRecord] = [:]
    /// The number of files that the journal should have: the highest file count in any record's sector header.
    private var expectedFileCount = 1
    /// The files, and the parts of files, that cannot be read.
    private(set) var faults: [JournalError] = []

    private let directory: String

    /// Scans all files in the directory.
    ///
    /// A file or a sector that cannot be read does not keep the others from being scanned.
    init(_ directory: String, id: JournalID) {
        self.id = id
        self.directory = directory
        let found = (Journal.fileIndices(in: directory).last ?? 0) + 1
        while files.count < max(found, min(expectedFileCount, Journal.filesMax)) { scanFile(files.count) }
        let sizes = files.map { (try? $0?.size()).map { Int($0) } }
        if filesWithValidHeader.isEmpty { fileSize = sizes.compactMap(\.self).max() ?? 0 }
        for (index, size) in sizes.enumerated() {
            guard let size, size != fileSize else { continue }
            faults.append(.wrongSize(path: path(index), size: size, expected: fileSize))
        }
    }

    private func path(_ index: Int) -> String { JournalDirectory.path(index, in: directory) }

    private mutating func scanFile(_ index: Int) {
        do throws(JournalError) {
            let file = try Self.open(path(index))
            files.append(file)
            try readHeader(index, file)
        } catch {
            if files.count == index { files.append(nil) }
            faults.append(error)
        }
        if let file = files[index] { readSectors(index, file) }
    }

    private static func open(_ path: String) throws(JournalError) -> File {
        do throws(SystemError) {
            return try File(regular: path, O_RDONLY | O_NOFOLLOW)
        } catch {
            switch error.number {
            case ENOENT: throw .missing(path: path)
            case ELOOP, EINVAL, ENXIO: throw .notAFile(path: path)
            default: throw .system(error)
            }
        }
    }

    private mutating func readHeader(_ index: Int, _ file: File) throws(JournalError) {
        // Ignore an unreadable header page here, because `readSectors` reports the read error.
        guard let first = try? file.read(atMost: Sector.size, at: 0), let header = FileHeader(first.span, file: index)
        else { return }
        guard header.version == FileHeader.currentVersion else {
            throw .newer(path: file.path, version: header.version)
        }
        guard header.id == id else { throw .foreign(path: file.path, id: header.id) }
        filesWithValidHeader.insert(index)
        fileSize = header.fileSize
    }

    private mutating func readSectors(_ index: Int, _ file: File) {
        var offset = 0
        var pieceSize = 1 << 18
        while true {
            let bytes: [UInt8]
            do throws(SystemError) {
                bytes = try file.read(atMost: pieceSize, at: Int64(offset))
            } catch {
                if pieceSize > Sector.pageSize {
                    // Retry this chunk page by page, so that a bad sector makes only its own page unreadable.
                    pieceSize = Sector.pageSize
                } else {
                    recordReadError(error, path: file.path, bytes: offset..<(offset + Sector.pageSize))
                    offset += Sector.pageSize
                }
                continue
            }
            guard bytes.count >= Sector.size else { return }
            for start in stride(from: 0, through: bytes.count - Sector.size, by: Sector.size) {
                let sector = bytes.span.extracting(start..<start + Sector.size)
                // Skip sectors with record number 0, which are either unused and all zeros, or the file's header.
                guard sector.bigEndian(at: 8) != 0 else { continue }
                if let sector = self.decodeSector(sector, file: index, offset: offset + start) {
                    add(sector, file: index, offset: offset + start)
                }
            }
            offset += bytes.count
            if offset.isMultiple(of: 1 << 18) { pieceSize = 1 << 18 }
        }
    }

    /// Records a byte range that cannot be read, and merges it with the previous fault if the two are adjacent.
    private mutating func recordReadError(_ error: SystemError, path: String, bytes: Range<Int>) {
        if case .unreadable(path, let before, let first)? = faults.last, before.upperBound == bytes.lowerBound {
            faults[faults.count - 1] = .unreadable(path: path, bytes: before.lowerBound..<bytes.upperBound, first)
        } else {
            faults.append(.unreadable(path: path, bytes: bytes, error))
        }
    }

    private func decodeSector(_ bytes: Span<UInt8>, file: Int, offset: Int) -> Sector? {
        Sector(bytes, Place(id: id, file: file, offset: offset))
    }

    private mutating func add(_ sector: Sector, file: Int, offset: Int) {
        var trace =
            records[sector.number] ?? ScannedRecord(file: file, start: sector.recordStart(offset), sector: sector)
        // Ignore a sector that disagrees with the record's other sectors about its location or size, or that puts the
        // record outside the file. The journal cannot have written it.
        guard trace.file == file, trace.start == sector.recordStart(offset), trace.start >= Sector.pageSize,
            fileSize == 0 || trace.end <= fileSize, trace.sector.contentSize == sector.contentSize
        else { return }
        trace.validSectors += 1
        records[sector.number] = trace
        expectedFileCount = max(expectedFileCount, sector.files)
    }

    // MARK: Reading again

    /// Reads the content of a complete record; returns nil if it has changed since the scan.
    func readContent(_ number: UInt64, _ trace: ScannedRecord) -> [UInt8]? {
        let bytes = bytes(trace.file, at: trace.start, count: trace.sectors * Sector.size)
        guard bytes.count == trace.sectors * Sector.size else { return nil }
        var content: [UInt8] = []
        content.reserveCapacity(trace.sector.contentSize)
        for index in 0..<trace.sectors {
            let start = index * Sector.size
            guard
                let sector = decodeSector(
                    bytes.span.extracting(start..<start + Sector.size),
                    file: trace.file,
                    offset: trace.start + start
                ),
                sector.number == number, sector.index == index, sector.contentSize == trace.sector.contentSize
            else { return nil }
            let count = min(Sector.contentSizeMax, sector.contentSize - content.count)
            content.append(
                copying: bytes.span.extracting(start + Sector.headerSize..<start + Sector.headerSize + count)
            )
        }
        return content
    }

    /// Whether a sector of the record still has its previous content, which identifies a torn write.
    func hasOlderSector(_ number: UInt64, _ trace: ScannedRecord) -> Bool {
        for index in 0..<trace.sectors {
            switch sectorState(file: trace.file, offset: trace.start + index * Sector.size) {
            case .empty: return true
            case .valid(let found): if found != number { return true }
            case .damaged: break
            }
        }
        return false
    }

    private enum SectorState {
        case empty, damaged
        case valid(UInt64)
    }

    private func sectorState(file: Int, offset: Int) -> SectorState {
        let bytes = bytes(file, at: offset, count: Sector.size)
        guard bytes.count == Sector.size else { return .damaged }
        if bytes.allSatisfy({ $0 == 0 }) { return .empty }
        return decodeSector(bytes.span, file: file, offset: offset).map { .valid($0.number) } ?? .damaged
    }

    private func isDamaged(file: Int, offset: Int) -> Bool {
        if case .damaged = sectorState(file: file, offset: offset) { return true }
        return false
    }

    /// Reads up to `count` bytes of a file at `offset`; returns an empty array if the read fails.
    private func bytes(_ file: Int, at offset: Int, count: Int) -> [UInt8] {
        (try? files[file]?.read(atMost: count, at: Int64(offset))) ?? []
    }

    // MARK: Damage

    /// Locates the damaged record after `number`, whose existence is proved by one of its sectors or by a later record.
    func damage(after number: UInt64) -> JournalDamage {
        let missing = number &+ 1
        let next = records.filter { $0.key > missing && $0.value.isComplete }.min { $0.key < $1.key }
        var place = (file: next?.value.file ?? 0, offset: Sector.pageSize)
        if let trace = records[missing] {
            place = (trace.file, trace.start)
        } else if let before = records[number], before.end < fileSize {
            // The missing record either followed its predecessor directly, or began the next record's file.
            if isDamaged(file: before.file, offset: before.end) { place = (before.file, before.end) }
        }
        return JournalDamage(number: missing, path: path(place.file), offset: place.offset, next: next?.key)
    }

    /// Checks for damage at every offset where the record after `last` could have started.
    ///
    /// This is for the case that neither that record nor a later one was found. `number` is the last record that the
    /// reader does not need.
    func damageAtEnd(after last: UInt64, neededAfter number: UInt64) -> JournalDamage? {
        var places: [(file: Int, offset: Int)] = []
        if let newest = records.max(by: { $0.key < $1.key })?.value, newest.end < fileSize {
            places.append((newest.file, newest.end))
        }
        let needed = Set(records.filter { $0.key > number }.map(\.value.file))
        for file in files.indices where !needed.contains(file) {
            places += filesWithValidHeader.contains(file) ? [(file, Sector.pageSize)] : [(file, 0)]
        }
        for place in places {
            if place.offset > 0, !isDamaged(file: place.file, offset: place.offset) { continue }
            return JournalDamage(number: last &+ 1, path: path(place.file), offset: place.offset)
        }
        return nil
    }
}
