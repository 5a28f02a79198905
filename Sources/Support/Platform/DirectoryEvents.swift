// Unsafe: inotify writes structures of variable length, which are read at their offsets in an array.

private import CHoldfastPlatform
private import Glibc

/// Uses inotify to report when any process opens or closes a directory or one of its files.
///
/// All watchers of a process share one inotify instance, because a user often has only 128.
package final class DirectoryEvents: Sendable {
    /// An open or close event.
    package struct Event: Sendable, Hashable {
        /// The name of the file; empty for the directory itself.
        package var name: String
        package var isOpening: Bool

        package init(name: String, isOpening: Bool) {
            self.name = name
            self.isOpening = isOpening
        }
    }

    /// The instance of this process; nil while nothing is watched.
    private static let shared = Lock<Inotify?>(nil)

    private let number: Int
    private let process = getpid()

    /// Begins to watch a directory; returns nil if the system does not allow another watch.
    ///
    /// Releasing the last watcher of a process takes the kernel a few milliseconds.
    ///
    /// `counted`: The name of a file for which every open and close is reported, even consecutive identical ones.
    package init?(_ directory: String, counting counted: String) {
        let number = Self.shared.withLock { shared in
            // The child of a fork must not take the events of its parent.
            if shared?.process != getpid() { shared = Inotify() }
            defer { if shared?.isUnused == true { shared = nil } }
            return shared?.addWatcher(of: directory, counting: counted)
        }
        guard let number else { return nil }
        self.number = number
    }

    deinit {
        guard process == getpid() else { return }
        // Close the instance outside the lock, because that is slow.
        _ = Self.shared.withLock { shared in
            shared?.removeWatcher(number)
            return shared?.isUnused == true ? shared.take() : nil
        }
    }

    /// The events since the last call, in order; nil if some were dropped, because there were too many.
    package func read() -> [Event]? { Self.shared.withLock { $0?.takeEvents(of: number) } }
}

/// An inotify instance, which distributes its events to its watchers.
private struct Inotify: Sendable {
    private struct Watcher: Sendable {
        let directory: CInt
        let counted: CInt
        /// The events that the watcher has not read yet; nil if some were dropped.
        var events: [DirectoryEvents.Event]? = []
    }

    /// The kernel's default limit on the events of an instance.
    private static let eventsMax = 16_384

    let process = getpid()
    private let file: File
    private var watchers: [Int: Watcher] = [:]
    private var lastNumber = 0

    init?() {
        let descriptor = inotify_init1(CInt(IN_NONBLOCK | IN_CLOEXEC))
        guard descriptor >= 0 else { return nil }
        file = File(adopting: descriptor, path: "inotify")
    }

    var isUnused: Bool { watchers.isEmpty }

    mutating func addWatcher(of directory: String, counting counted: String) -> Int? {
        // Without the last flag, the events of a replaced file would still appear under its name.
        let mask = UInt32(IN_OPEN | IN_CLOSE | IN_EXCL_UNLINK)
        // The kernel coalesces consecutive identical events. A second watch, on the `counted` file itself, puts its own
        // events between those of the directory's watch, which prevents that.
        let watcher = Watcher(
            directory: unsafe inotify_add_watch(file.descriptor, directory, mask),
            counted: unsafe inotify_add_watch(file.descriptor, "\(directory)/\(counted)", mask)
        )
        lastNumber += 1
        watchers[lastNumber] = watcher
        guard watcher.directory < 0 || watcher.counted < 0 else { return lastNumber }
        removeWatcher(lastNumber)
        return nil
    }

    mutating func removeWatcher(_ number: Int) {
        guard let removed = watchers.removeValue(forKey: number) else { return }
        // Watchers of the same file get the same watch from the kernel.
        for watch in [removed.directory, removed.counted]
        where watch >= 0 && !watchers.values.contains(where: { $0.directory == watch || $0.counted == watch }) {
            inotify_rm_watch(file.descriptor, watch)
        }
    }

    mutating func takeEvents(of number: Int) -> [DirectoryEvents.Event]? {
        // Each small transaction gets here, and nearly always finds nothing.
        if watchers[number]?.events?.isEmpty == true, holdfast_readable_bytes(file.descriptor) == 0 { return [] }
        let (arrived, isComplete) = readAll()
        if !arrived.isEmpty || !isComplete {
            for index in watchers.values.indices {
                let added = arrived[watchers.values[index].directory] ?? []
                watchers.values[index].events? += added
                if !isComplete || watchers.values[index].events?.count ?? 0 > Self.eventsMax {
                    watchers.values[index].events = nil
                }
            }
        }
        defer { watchers[number]?.events = [] }
        return watchers[number]?.events
    }

    /// Reads the kernel's events by watch, and whether it has kept all of them.
    private func readAll() -> (events: [CInt: [DirectoryEvents.Event]], isComplete: Bool) {
        var events: [CInt: [DirectoryEvents.Event]] = [:]
        var isComplete = true
        while let bytes = try? file.read(atMost: 64 << 10), !bytes.isEmpty {
            var offset = 0
            while offset < bytes.count {
                let event = unsafe bytes.withUnsafeBytes { buffer in
                    unsafe buffer.loadUnaligned(fromByteOffset: offset, as: inotify_event.self)
                }
                let start = offset + MemoryLayout<inotify_event>.size
                offset = start + Int(event.len)
                if event.mask & UInt32(IN_Q_OVERFLOW) != 0 { isComplete = false }
                let name = String(decoding: bytes[start..<offset].prefix { $0 != 0 }, as: UTF8.self)
                events[event.wd, default: []].append(.init(name: name, isOpening: event.mask & UInt32(IN_OPEN) != 0))
            }
        }
        return (events, isComplete)
    }
}

extension File {
    /// Opens a regular file for reading, so that a watcher of its directory can tell this reader from other programs.
    ///
    /// inotify does not report which process opened a file, so this call produces a recognisable sequence of events: it
    /// opens the directory, opens the file, and then closes the directory. Programs that copy files produce other
    /// sequences: they close the directory before they open the first file, or after they have closed the last one.
    package static func openAnnounced(_ path: String) throws(SystemError) -> File {
        try announcing(in: FileSystem.parent(of: path)) { () throws(SystemError) in try File(regular: path, O_RDONLY) }
    }

    /// Announces a reader like ``openAnnounced(_:)``; `open` opens its file in the directory `path`, and keeps it open.
    package static func announcing<Reader, Failure>(
        in path: String,
        _ open: () throws(Failure) -> Reader
    ) throws(Failure) -> Reader {
        let directory = try? File(path, O_RDONLY | O_DIRECTORY)
        defer { withExtendedLifetime(directory) {} }
        return try open()
    }
}
