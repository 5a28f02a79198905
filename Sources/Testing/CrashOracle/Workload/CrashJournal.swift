private import Glibc
package import HoldfastCore
private import HoldfastPlatform
private import ReplayStore

/// An append-only file of `CrashEvent` records, which shows how far a process had got when it was killed.
///
/// Events are written without buffering, so they survive SIGKILL. Each event is a line that ends with a dot, and is
/// written with a single system call. A line without the dot is a torn write, and is ignored, because the process died
/// before it could do anything else.
package final class CrashJournal: Sendable {
    private let file: File

    /// Opens the journal to append lines, or creates it.
    package init(_ path: String) throws(HoldfastError) {
        file = try system { () throws(SystemError) in
            let file = try File(path, O_RDWR | O_CREAT | O_APPEND)
            let size = try file.size()
            if size > 0, try file.read(atMost: 1, at: size - 1) != [UInt8(ascii: "\n")] { try file.write([0x0A]) }
            return file
        }
    }

    /// Appends events to the file without a sync, so they survive a crash of the process, but not of the machine.
    package func append(_ events: [CrashEvent]) throws(HoldfastError) {
        guard !events.isEmpty else { return }
        let text = events.map { $0.line + " .\n" }.joined()
        try system { () throws(SystemError) in try file.write(Array(text.utf8)) }
    }

    /// Returns the events from byte offset `start` on, and the offset after the last complete line.
    ///
    /// A missing file has no events.
    package static func read(_ path: String, from start: Int64 = 0) throws(HoldfastError) -> ([CrashEvent], end: Int64)
    {
        guard FileSystem.exists(path) else { return ([], start) }
        let bytes = try system { () throws(SystemError) in
            let file = try File(path, O_RDONLY)
            return try file.read(atMost: Int(max(0, try file.size() - start)), at: start)
        }
        guard let last = bytes.lastIndex(of: 0x0A) else { return ([], start) }
        let events = bytes[...last].split(separator: 0x0A).compactMap { line -> CrashEvent? in
            let text = String(decoding: line, as: UTF8.self)
            return text.hasSuffix(" .") ? CrashEvent(line: text.dropLast(2)) as CrashEvent? : nil
        }
        return (events, start + Int64(last) + 1)
    }
}
