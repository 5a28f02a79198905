private import HoldfastBytes
internal import HoldfastCore
internal import RegionFailover
internal import ReplayFormat

// The encoding of the command `closing`, which performs one step of a pending failover or switchover. One byte
// identifies the step, and the step's fields follow.

extension FailoverCommand.PendingChangeStep {
    func encoded() -> [UInt8] {
        var bytes: [UInt8]
        switch self {
        case .handover(let target, let within, let ifEpoch):
            bytes = [0]
            bytes.append(region: target)
            bytes.append(bigEndian: within)
            bytes.append(epoch: ifEpoch)
        case .failover(let failed, let kind, let ifEpoch):
            bytes = [1]
            bytes.append(region: failed)
            bytes.append(closingKind: kind)
            bytes.append(epoch: ifEpoch)
        case .advance(let number, let stage): bytes = [2] + [UInt8](bigEndian: number) + [stage.rawValue]
        case .finish(let number): bytes = [3] + [UInt8](bigEndian: number)
        case .withdraw(let number): bytes = [4] + [UInt8](bigEndian: number)
        case .promote(let number, let successor):
            bytes = [5] + [UInt8](bigEndian: number)
            bytes.append(region: successor)
        }
        return bytes
    }

    init(_ reader: inout ByteReader) throws(FormatError) {
        switch try reader.byte("step") {
        case 0:
            let (target, within) = (try reader.region("target"), try reader.signed("time"))
            self = .handover(to: target, withinMilliseconds: within, ifEpoch: try reader.epoch())
        case 1: self = .failover(of: try reader.region("region"), try reader.closingKind(), ifEpoch: try reader.epoch())
        case 2: self = .advance(try reader.number(UInt64.self, "closing"), to: try reader.closingStage())
        case 3: self = .finish(try reader.number(UInt64.self, "closing"))
        case 4: self = .withdraw(try reader.number(UInt64.self, "closing"))
        case 5: self = .promote(try reader.number(UInt64.self, "closing"), try reader.region("successor"))
        case let step: throw FormatError("the step \(step) of a pending change of primary is unknown")
        }
    }
}
