#if Etcd
internal import HoldfastEtcdProtocol
internal import ReplayStore
internal import SwiftProtobuf

/// The value of a key after an update, and the header of the last response.
struct KeptValue: Sendable {
    let value: [UInt8]
    let header: WireResponseHeader
}

extension EtcdLog {
    /// The maximum number of attempts for an update that conflicts with concurrent changes to the key.
    private static let roundsMax = 64

    /// Updates a key with a compare-and-swap on its revision, and retries after a conflict.
    ///
    /// The comparison also prevents a request that was delayed in transit from overwriting a later change.
    ///
    /// - Parameters:
    ///   - key: The key.
    ///   - isWrite: Whether to throw `outcomeUnknown` if the change may have been made; otherwise `logUnavailable`.
    ///   - change: Returns the new value for the current one, or nil to keep the current one.
    /// - Returns: The value afterwards.
    /// - Throws: `HoldfastError`, with `logUnavailable`, or `outcomeUnknown` for a write; the errors of `change`.
    func update(
        _ key: Key,
        isWrite: Bool = true,
        _ change: ([UInt8]?) throws(HoldfastError) -> [UInt8]?
    ) async throws(HoldfastError) -> KeptValue {
        for _ in 0..<Self.roundsMax {
            let read = try await read(key)
            let current = read.kvs.first
            guard let value = try change(current.map { Array($0.value) }) else {
                return KeptValue(value: current.map { Array($0.value) } ?? [], header: read.header)
            }
            let request = WireTxnRequest.with {
                $0.compare = [.modified(key, at: current?.modRevision ?? 0)]
                $0.success = [.put(key, value)]
            }
            do throws(RequestFailure) {
                let reply = try await cluster.transact(request)
                cluster.logging.writeAccepted()
                if reply.succeeded { return KeptValue(value: value, header: reply.header) }
            } catch {
                if error.last.reason == .noSpace { cluster.logging.writeRefused(error.last.advice) }
                guard error.last.reason == .noSpace, !error.mayHaveLandedBefore else {
                    throw isWrite ? error.ofWrite : error.ofRead
                }
                // etcd also returns NOSPACE for the transaction that exhausted the quota, although it executed it. Read
                // the value to find out which case this is.
                let after = try await self.read(key)
                guard let kept = after.kvs.first, Array(kept.value) == value else { throw error.last.unavailable }
                return KeptValue(value: value, header: after.header)
            }
        }
        throw HoldfastError(
            code: .logUnavailable,
            message: "The key '\(key)' was changed concurrently \(Self.roundsMax) times during this update. Try again."
        )
    }

    /// Reads one key linearizably, and throws `logUnavailable` if the request fails.
    func read(
        _ key: Key,
        keysOnly: Bool = false,
        isUrgent: Bool = false
    ) async throws(HoldfastError) -> WireRangeResponse {
        do throws(RequestFailure) {
            return try await cluster.get(key, keysOnly: keysOnly, isUrgent: isUrgent)
        } catch {
            throw error.ofRead
        }
    }

    /// Reads the index through which a trim may have deleted entries, which is 0 before the first trim.
    func readTrimmed() async throws(RequestFailure) -> (index: UInt64, header: WireResponseHeader) {
        let reply = try await cluster.get(keys.trimmed)
        guard let kept = reply.kvs.first else { return (0, reply.header) }
        // If the stored index cannot be parsed, assume that any entry may have been deleted.
        return (UInt64(String(decoding: kept.value, as: UTF8.self), radix: 16) ?? .max, reply.header)
    }
}
#endif
