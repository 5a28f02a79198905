#if Etcd
internal import FoundationEssentials
internal import HoldfastEtcdProtocol
package import RaftApply
package import ReplayStore
internal import SwiftProtobuf

extension EtcdLog: NewLog {
    package var name: String { "etcd at \(place.endpoints.joined(separator: ",")), prefix '\(place.prefix)'" }

    package func existingIdentity() async throws(HoldfastError) -> [UInt8]? {
        if try await !read(keys.logID).kvs.isEmpty { return try await identity().cluster }
        let request = WireRangeRequest.with {
            ($0.key, $0.rangeEnd) = (Data(keys.all.start.bytes), Data(keys.all.end.bytes))
            ($0.limit, $0.keysOnly) = (2, true)
        }
        let found: [WireKeyValue]
        do throws(RequestFailure) { found = try await cluster.range(request).kvs } catch { throw error.ofRead }
        guard found.allSatisfy({ Array($0.key) == keys.new.bytes }) else { throw logExistsError }
        return nil
    }

    package func generateIdentity() async throws(HoldfastError) -> [UInt8] {
        [try await read(keys.logID).header.clusterID, .random(in: 0...(.max)), .random(in: 0...(.max))].flatMap(
            Election.bytes
        )
    }

    package func create(_ identity: [UInt8], trimmedThrough index: UInt64, first: CommandEnvelope)
        async throws(HoldfastError)
    {
        guard try await generateIdentity().prefix(8) == identity.prefix(8) else {
            throw HoldfastError(
                code: .logWentBack,
                message:
                    "This restore was started on a different etcd cluster. Use that one, or choose a new directory."
            )
        }
        // A reader checks the key `trimmed` only if etcd has compacted the revision at which its watch would start.
        // This write advances the revision, so that etcd can be compacted beyond `index` below.
        let revision = try await update(keys.new) { _ in Election.bytes(.random(in: 0...(.max))) }.header.revision
        precondition(revision > index, "a put has at least revision 2")
        let id = SessionID(index: Self.number(identity[8..<16]), nonce: Self.number(identity[16...]))
        let request = WireTxnRequest.with {
            $0.compare = [.created(keys.logID, at: 0)]
            $0.success = [
                .put(keys.logID, Array(id.description.utf8)), .put(keys.trimmed, Array(LogKeys.digits(index, 16).utf8)),
                .put(keys.entry(first.id), first.encoded()), .put(keys.head, []),
                .with { $0.requestDeleteRange.key = Data(keys.new.bytes) },
            ]
        }
        do throws(RequestFailure) {
            try await compact(at: index + 1)
            _ = try await cluster.transact(request)
        } catch {
            throw error.ofWrite
        }
        // Check the stored identity instead of the transaction's result: the transaction's condition also fails if an
        // earlier attempt of the same request has already created the log.
        guard try await existingIdentity() == identity else { throw logExistsError }
    }

    static func number(_ bytes: ArraySlice<UInt8>) -> UInt64 { bytes.reduce(0) { $0 << 8 | UInt64($1) } }

    private var logExistsError: HoldfastError {
        HoldfastError(
            code: .alreadyExists,
            message: "There are other keys in \(name). No log was created. Choose a prefix that is empty."
        )
    }
}
#endif
