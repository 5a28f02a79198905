#if Server
import ArgumentParser
import Foundation
import HoldfastPlatform
import HoldfastTextFormats
import Logging

/// Writes the log of a node to standard error.
///
/// Log metadata can contain responses from a receiver or from etcd. Control characters in it are escaped, so that they
/// cannot forge a log line or control the terminal.
struct NodeLog: LogHandler {
    enum Format: String, CaseIterable, ExpressibleByArgument {
        case text, json
    }

    let label: String
    let format: Format
    var metadata: Logger.Metadata = [:]
    var logLevel = Logger.Level.info

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { metadata[key] }
        set { metadata[key] = newValue }
    }

    func log(event: LogEvent) {
        var event = event
        let fields = metadata.merging(event.metadata ?? [:]) { $1 }.mapValues { printable("\($0)") }
        switch format {
        case .text:
            event.metadata = fields.mapValues { .string($0) }
            StreamLogHandler(label: label, stream: LogOutput.standardError).log(event: event)
        case .json:
            let head: JSONFields = [
                "time": Date.ISO8601FormatStyle(includingFractionalSeconds: true).format(Date()),
                "level": event.level.rawValue, "message": "\(event.message)", "source": event.source,
            ]
            let line = JSON.object(head.all + fields.sorted { $0.key < $1.key }.map { ($0.key, $0.value.json) }).line
            LogOutput.standardError.write(line + "\n")
        }
    }
}

/// Writes lines to standard error on a thread of its own, so that a reader that has stalled cannot stop the node.
final class LogOutput: TextOutputStream, Sendable {
    static let standardError = LogOutput()

    /// Lines are dropped while this many bytes wait to be written.
    private static let waitingBytesMax = 1 << 20

    private let file = File(adopting: 2, path: "standard error")
    private let queue = DispatchQueue(label: "holdfast.log")
    private let written = DispatchGroup()
    private let state = Lock((waitingBytes: 0, dropped: UInt64(0)))

    /// The number of lines that were lost, because too many were waiting or because writing failed.
    var droppedLines: UInt64 { state.withLock { $0.dropped } }

    func write(_ line: String) {
        let bytes = Array(line.utf8)
        let ahead = state.withLock { state in
            let ahead = state.waitingBytes
            if ahead < Self.waitingBytesMax { state.waitingBytes += bytes.count } else { state.dropped += 1 }
            return ahead
        }
        guard ahead < Self.waitingBytesMax else { return }
        queue.async(group: written) { [self] in
            let isWritten = send(bytes)
            state.withLock { $0 = ($0.waitingBytes - bytes.count, $0.dropped + (isWritten ? 0 : 1)) }
        }
        // Wait for the line, so that a crash does not lose it. If the reader stalls, only the first line waits.
        if ahead == 0 { flush(milliseconds: 100) }
    }

    /// Waits until all lines are written, but not for longer than this.
    func flush(milliseconds: Int = 500) { _ = written.wait(timeout: .now() + .milliseconds(milliseconds)) }

    private func send(_ bytes: [UInt8]) -> Bool {
        var sent = 0
        while sent < bytes.count {
            do throws(SystemError) { sent += try file.writePart(bytes, from: sent) } catch {
                // Another process that shares the pipe may have made it non-blocking.
                guard error.number == EAGAIN else { return false }
                System.sleep(milliseconds: 20)
            }
        }
        return true
    }
}
#endif
