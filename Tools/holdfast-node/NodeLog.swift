#if Server
import TextFormats
import Logging

/// Writes the log of a node to standard error.
///
/// Log metadata can contain responses from a receiver or from etcd. Control characters in it are escaped, so that they
/// cannot forge a log line or control the terminal.
struct NodeLog: LogHandler {
    private var stream: StreamLogHandler

    init(label: String) { stream = .standardError(label: label) }

    var metadata: Logger.Metadata {
        get { stream.metadata }
        set { stream.metadata = newValue }
    }
    var logLevel: Logger.Level {
        get { stream.logLevel }
        set { stream.logLevel = newValue }
    }
    var metadataProvider: Logger.MetadataProvider? {
        get { stream.metadataProvider }
        set { stream.metadataProvider = newValue }
    }

    subscript(metadataKey key: String) -> Logger.Metadata.Value? {
        get { stream[metadataKey: key] }
        set { stream[metadataKey: key] = newValue }
    }

    func log(event: LogEvent) {
        var event = event
        event.metadata = event.metadata?.mapValues(Self.harmless)
        stream.log(event: event)
    }

    private static func harmless(_ value: Logger.Metadata.Value) -> Logger.Metadata.Value {
        switch value {
        case .string(let text): .string(printable(text))
        case .stringConvertible(let value): .string(printable("\(value)"))
        case .array(let values): .array(values.map(harmless))
        case .dictionary(let values): .dictionary(values.mapValues(harmless))
        }
    }
}
#endif
