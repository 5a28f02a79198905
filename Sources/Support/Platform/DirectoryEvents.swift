// Unsafe: inotify writes structures of variable length, which are read at their offsets in an array.

private import Glibc

/// Tells when any program opens or closes a directory or one of its files.
package struct DirectoryEvents: Sendable {
    /// An opening or a closing.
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

    /// Begins to watch a directory; returns nil if the system does not allow another watch.
    ///
    /// Ending the watch takes the system some milliseconds.
    package init?(_ directory: String) {
        let descriptor = inotify_init1(CInt(IN_NONBLOCK | IN_CLOEXEC))
        guard descriptor >= 0 else { return nil }
        file = File(adopting: descriptor, path: directory)
        guard unsafe inotify_add_watch(descriptor, directory, UInt32(IN_OPEN | IN_CLOSE)) >= 0 else { return nil }
    }

    /// The events since the last call, in order; equal ones that follow each other count once.
    ///
    /// If there were too many, the result is only an opening of the directory.
    package func read() -> [Event] {
        var events: [Event] = []
        while let bytes = try? file.read(atMost: 64 << 10), !bytes.isEmpty {
            var offset = 0
            while offset < bytes.count {
                let event = unsafe bytes.withUnsafeBytes { buffer in
                    unsafe buffer.loadUnaligned(fromByteOffset: offset, as: inotify_event.self)
                }
                let start = offset + MemoryLayout<inotify_event>.size
                offset = start + Int(event.len)
                if event.mask & UInt32(IN_Q_OVERFLOW) != 0 { return [Event(name: "", isOpening: true)] }
                let name = String(decoding: bytes[start..<offset].prefix { $0 != 0 }, as: UTF8.self)
                events.append(Event(name: name, isOpening: event.mask & UInt32(IN_OPEN) != 0))
            }
        }
        return events
    }
}
