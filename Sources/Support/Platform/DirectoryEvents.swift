// Unsafe: inotify writes structures of variable length, which are read at their offsets in an array.

private import Glibc

/// Uses inotify to report when any process opens or closes a directory or one of its files.
package struct DirectoryEvents: Sendable {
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

    private let file: File
    private let watch: CInt

    /// Begins to watch a directory; returns nil if the system does not allow another watch.
    ///
    /// Removing the watch takes the kernel a few milliseconds.
    ///
    /// `counted`: The name of a file for which every open and close is reported, even consecutive identical ones.
    package init?(_ directory: String, counting counted: String) {
        let descriptor = inotify_init1(CInt(IN_NONBLOCK | IN_CLOEXEC))
        guard descriptor >= 0 else { return nil }
        file = File(adopting: descriptor, path: directory)
        // Without the last flag, the events of a replaced file would still appear under its name.
        let mask = UInt32(IN_OPEN | IN_CLOSE | IN_EXCL_UNLINK)
        watch = unsafe inotify_add_watch(descriptor, directory, mask)
        // The kernel coalesces consecutive identical events. A second watch, on the `counted` file itself, puts its own
        // events between those of the directory's watch, which prevents that.
        guard watch >= 0, unsafe inotify_add_watch(descriptor, "\(directory)/\(counted)", mask) >= 0 else { return nil }
    }

    /// The events since the last call, in order; nil if the kernel has dropped some, because there were too many.
    package func read() -> [Event]? {
        var events: [Event] = []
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
                guard event.wd == watch else { continue }
                let name = String(decoding: bytes[start..<offset].prefix { $0 != 0 }, as: UTF8.self)
                events.append(Event(name: name, isOpening: event.mask & UInt32(IN_OPEN) != 0))
            }
        }
        return isComplete ? events : nil
    }
}

extension File {
    /// Opens a regular file for reading, so that a watcher of its directory can tell this reader from other programs.
    ///
    /// inotify does not report which process opened a file, so this call produces a recognisable sequence of events: it
    /// opens the directory, opens the file, and then closes the directory. Programs that copy files produce other
    /// sequences: they close the directory before they open the first file, or after they have closed the last one.
    package static func openAnnounced(_ path: String) throws(SystemError) -> File {
        let directory = try? File(FileSystem.parent(of: path), O_RDONLY | O_DIRECTORY)
        defer { withExtendedLifetime(directory) {} }
        return try File(regular: path, O_RDONLY)
    }
}
