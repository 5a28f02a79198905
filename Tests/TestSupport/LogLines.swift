import HoldfastPlatform
public import Logging
package import ReplayStore

/// The log messages of a store.
public final class LogLines: Sendable {
    /// One call of the logger.
    public struct Line: Sendable {
        /// The severity.
        public var level: Logger.Level
        /// The constant text.
        public var message: String
        /// The metadata as text.
        public var metadata: [String: String]
    }

    private let lines = Lock<[Line]>([])

    /// Creates an empty list.
    public init() {}

    /// All messages, in order.
    public var all: [Line] { lines.withLock { $0 } }
    /// The number of messages that begin with a text.
    public func count(_ beginning: String) -> Int { all.count { $0.message.hasPrefix(beginning) } }

    /// A logger that writes to this list.
    public var logger: Logger { Logger(label: "test") { _ in Handler(lines: self) } }

    private struct Handler: LogHandler {
        let lines: LogLines
        var metadata: Logger.Metadata = [:]
        var logLevel = Logger.Level.info

        subscript(metadataKey key: String) -> Logger.MetadataValue? {
            get { metadata[key] }
            set { metadata[key] = newValue }
        }

        func log(event: LogEvent) {
            let line = Line(
                level: event.level,
                message: "\(event.message)",
                metadata: (event.metadata ?? [:]).mapValues { "\($0)" }
            )
            lines.lines.withLock { $0.append(line) }
        }
    }
}

extension LogLines {
    /// The options of a store that logs to these lines.
    package var options: StoreOptions {
        var options = Deployment.options
        options.logger = logger
        return options
    }
}
