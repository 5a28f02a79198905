private import Glibc
package import HoldfastPlatform

/// The disk operations that a journal's writer needs; tests use a disk that simulates a power failure.
package protocol JournalDisk: Sendable {
    /// Creates the file with this index, with `header` followed by zeros up to `size`.
    ///
    /// On return, the complete file and its directory entry are on the disk. If this throws, the file does not exist.
    mutating func makeFile(_ index: Int, header: Span<UInt8>, size: Int) throws(SystemError)

    /// Overwrites whole pages with `bytes`; `offset` is the start of the first page.
    func write(_ bytes: Span<UInt8>, to file: Int, at offset: Int) throws(SystemError)

    /// Returns when all written data of the file is on the disk.
    func sync(_ file: Int) throws(SystemError)

    /// Whether a file was removed or replaced externally.
    var hasLostFile: Bool { get }
}

/// The files of a journal in a directory.
struct JournalDirectory: JournalDisk {
    let path: String
    /// Whether to use `O_DIRECT | O_DSYNC`, so that a write bypasses the page cache and needs no separate sync.
    let prefersDirect: Bool
    private var files: [(file: File, isDirect: Bool)] = []
    /// The path and identity of each file, for detecting that it was removed or replaced.
    private var places: [(path: String, identity: FileIdentity)] = []

    init(path: String, prefersDirect: Bool) {
        self.path = path
        self.prefersDirect = prefersDirect
    }

    static func path(_ index: Int, in directory: String) -> String { "\(directory)/\(prefix)\(index)" }

    private static let prefix = "journal."

    static func isJournalFile(_ name: String) -> Bool { name.hasPrefix(prefix) }

    /// The path of a file during its creation.
    static func temporaryPath(in directory: String) -> String { "\(directory)/\(prefix)new" }

    // MARK: Writing

    mutating func makeFile(_ index: Int, header: Span<UInt8>, size: Int) throws(SystemError) {
        precondition(index == files.count, "file \(index) of a journal with \(files.count)")
        // Rename the file last, so that a file with its final name is always complete.
        let new = Self.temporaryPath(in: path)
        if FileSystem.exists(new) { try FileSystem.remove(new) }
        // The journal belongs to the data file, so it gets the same owner, group and permissions.
        let file = try File.make(new, O_RDWR, beside: "\(path)/data.mdb")
        var name = new
        do throws(SystemError) {
            try Self.zeroFill(file, size: size)
            let direct = prefersDirect ? try Self.openDirect(new, testingWith: header) : nil
            if direct == nil { try file.write(header, at: 0) }
            try file.sync()
            let final = Self.path(index, in: path)
            try FileSystem.rename(new, to: final)
            name = final
            try FileSystem.syncDirectory(path)
            places.append((final, try file.identity()))
            files.append((direct ?? file, direct != nil))
        } catch {
            try? FileSystem.remove(name)
            throw error
        }
    }

    /// Writes zeros to the whole file, so that later writes change no metadata and their syncs are short.
    private static func zeroFill(_ file: File, size: Int) throws(SystemError) {
        do throws(SystemError) {
            try file.allocate(from: 0, to: Int64(size))
        } catch {
            // If the file system cannot preallocate, writing the zeros allocates the space, possibly with more
            // fragmentation.
            guard error.number == EOPNOTSUPP else { throw error }
        }
        let zeros = [UInt8](repeating: 0, count: min(size, 1 << 20))
        for offset in stride(from: 0, to: size, by: zeros.count) {
            try file.write(zeros.span.extracting(first: size - offset), at: Int64(offset))
        }
    }

    /// Opens the file for direct writes, and tests it by writing the header; returns nil if the file system does not
    /// support them.
    private static func openDirect(_ path: String, testingWith header: Span<UInt8>) throws(SystemError) -> File? {
        do throws(SystemError) {
            let file = try File(path, O_WRONLY | O_DSYNC | O_NOFOLLOW | File.direct)
            try file.write(header, at: 0)
            return file
        } catch {
            guard error.number == EINVAL || error.number == EOPNOTSUPP else { throw error }
            return nil
        }
    }

    func write(_ bytes: Span<UInt8>, to file: Int, at offset: Int) throws(SystemError) {
        try files[file].file.write(bytes, at: Int64(offset))
    }

    func sync(_ file: Int) throws(SystemError) {
        if !files[file].isDirect { try files[file].file.syncData() }
    }

    var hasLostFile: Bool { places.contains { FileSystem.isRemovedOrReplaced($0.path, $0.identity) } }
}
