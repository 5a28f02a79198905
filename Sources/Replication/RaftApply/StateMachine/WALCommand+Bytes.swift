private import HoldfastBytes
internal import HoldfastCore
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// The encoding of the command `wal`, which performs one operation of write-ahead replication. One byte identifies the
// operation, and its fields follow.

extension WALCommand {
    func encoded() -> [UInt8] {
        var bytes: [UInt8]
        switch self {
        case .start(let nonce): bytes = [0] + [UInt8](bigEndian: nonce)
        case .stop: bytes = [6]
        case .verify: bytes = [7]
        case .compared(let report): bytes = [8] + report.encoded()
        case .reset(let expected, let nonce):
            bytes = [1]
            bytes.append(optional: expected) { $0.append(bigEndian: $1) }
            bytes.append(bigEndian: nonce)
        case .skip(let region):
            bytes = [2]
            bytes.append(region: region)
        case .append(let append, let frames):
            bytes = [3]
            bytes.append(region: append.region)
            bytes.append(bigEndian: append.log)
            bytes.append(position: append.base)
            bytes.append(position: append.head)
            bytes.append(bigEndian: append.fence)
            bytes.append(append.raisesFence ? 1 : 0)
            bytes.append(frames: frames)
        case .claimed(let region, let log, let cursor):
            bytes = [4]
            bytes.append(region: region)
            bytes.append(bigEndian: log)
            bytes.append(cursor: cursor)
        case .report(let region, let report):
            bytes = [5]
            bytes.append(region: region)
            bytes.append(bigEndian: report.log)
            bytes.append(cursor: report.cursor)
            bytes.append(report.matchesLog ? 1 : 0)
            bytes.append(optional: report.through) { $0.append(place: $1) }
        }
        return bytes
    }

    init(_ reader: inout ByteReader) throws(FormatError) {
        switch try reader.byte("step") {
        case 0: self = .start(nonce: try reader.number(UInt64.self, "nonce"))
        case 1:
            let expected = try reader.flag("log") ? try reader.number(UInt64.self, "log") : nil
            self = .reset(ifLog: expected, nonce: try reader.number(UInt64.self, "nonce"))
        case 2: self = .skip(try reader.region("region"))
        case 3:
            let append = Append(
                region: try reader.region("region"),
                log: try reader.number(UInt64.self, "log"),
                base: try reader.position(),
                head: try reader.position(),
                fence: try reader.number(UInt64.self, "fence"),
                raisesFence: try reader.flag("raises fence")
            )
            self = .append(append, try reader.frames())
        case 4:
            let (region, log) = (try reader.region("region"), try reader.number(UInt64.self, "log"))
            self = .claimed(region, log: log, try reader.cursor())
        case 5:
            let region = try reader.region("region")
            let report = Report(
                log: try reader.number(UInt64.self, "log"),
                cursor: try reader.cursor(),
                matchesLog: try reader.flag("fits"),
                through: try reader.flag("through") ? try reader.place() : nil
            )
            self = .report(region, report)
        case 6: self = .stop
        case 7: self = .verify
        case 8: self = .compared(try ComparisonReport(&reader))
        case let step: throw FormatError("the step \(step) of the write-ahead log is unknown")
        }
    }
}
