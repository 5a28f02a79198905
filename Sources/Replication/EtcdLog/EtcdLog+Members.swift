#if Etcd
internal import FoundationEssentials
internal import HoldfastEtcdProtocol
public import RaftApply
public import ReplayStore
internal import SwiftProtobuf

extension EtcdLog {
    /// Stores this member's status report in etcd, where the other members read it.
    ///
    /// The call costs one read and one transaction. An older report that was delayed in transit cannot overwrite this
    /// one.
    ///
    /// - Throws: `HoldfastError`, with `logUnavailable` or `outcomeUnknown`; `invalidConfiguration` for an invalid
    ///   name.
    public func report(_ member: MemberReport) async throws(HoldfastError) {
        let value = try Self.encode(member, "report")
        _ = try await update(keys.member(try Self.validatedName(member.member))) { _ in value }
    }

    /// The last report of each member, sorted by name.
    ///
    /// - Throws: `HoldfastError` with `logUnavailable`; `damaged` if a report cannot be decoded. Do not trim the log in
    ///   that case, because it is unknown which entries that member still needs.
    public func members() async throws(HoldfastError) -> [MemberReport] {
        var rows: [WireKeyValue] = []
        do {
            try await cluster.forEachPage(of: keys.members, limit: 256, keysOnly: false) { page, _ in rows += page }
        } catch let error as RequestFailure {
            throw error.ofRead
        } catch {
            throw HoldfastError(code: .logUnavailable, message: "\(error)")
        }
        var reports: [MemberReport] = []
        for row in rows { reports.append(try Self.decode(MemberReport.self, Array(row.value), row.key)) }
        return reports
    }

    /// Deletes the report of a member that will not come back.
    ///
    /// - Throws: `HoldfastError`, with `logUnavailable` or `outcomeUnknown`; `invalidConfiguration` for an invalid
    ///   name.
    public func forget(member: String) async throws(HoldfastError) {
        let key = keys.member(try Self.validatedName(member))
        do throws(RequestFailure) {
            let request = WireDeleteRangeRequest.with { $0.key = Data(key.bytes) }
            _ = try await cluster.call(.delete, request)
        } catch {
            throw error.ofWrite
        }
    }

    /// Publishes the manifest of a snapshot, unless one with the same or a higher index is already published.
    ///
    /// - Throws: `HoldfastError`, with `logUnavailable` or `outcomeUnknown`; `damaged` if the published manifest
    ///   cannot be read.
    public func publish(_ snapshot: SnapshotManifest) async throws(HoldfastError) {
        let key = keys.snapshot
        let value = try Self.encode(snapshot, "manifest")
        _ = try await update(key) { (current: [UInt8]?) throws(HoldfastError) in
            guard let current else { return value }
            let known = try Self.decode(SnapshotManifest.self, current, Data(key.bytes))
            return known.index < snapshot.index ? value : nil
        }
    }

    /// The newest published snapshot; nil if there is none.
    ///
    /// - Throws: `HoldfastError` with `logUnavailable`; `damaged` if the manifest cannot be read.
    public func newestSnapshot() async throws(HoldfastError) -> SnapshotManifest? {
        guard let row = try await read(keys.snapshot).kvs.first else { return nil }
        return try Self.decode(SnapshotManifest.self, Array(row.value), row.key)
    }

    static func validatedName(_ name: String) throws(HoldfastError) -> String {
        guard (1...63).contains(name.utf8.count), name.utf8.allSatisfy(Endpoint.isNameCharacter) else {
            throw .invalid(field: "member", "'\(name)' is not a valid member name: use 1 to 63 of A-Z a-z 0-9 . _ -.")
        }
        return name
    }

    private static func encode(_ row: some Encodable, _ what: String) throws(HoldfastError) -> [UInt8] {
        let encoder = JSONEncoder()
        encoder.outputFormatting = .sortedKeys
        do {
            return Array(try encoder.encode(row))
        } catch {
            throw HoldfastError(code: .damaged, message: "The \(what) cannot be written as JSON: \(error)")
        }
    }

    private static func decode<Row: Decodable>(_: Row.Type, _ bytes: [UInt8], _ key: Data) throws(HoldfastError) -> Row
    {
        do {
            return try JSONDecoder().decode(Row.self, from: Data(bytes))
        } catch {
            throw HoldfastError(
                code: .damaged,
                message:
                    "etcd's key '\(String(decoding: key, as: UTF8.self))' has a value that this log did not write. "
                    + "Check whether another program uses the same prefix. If not, delete the key."
            )
        }
    }
}
#endif
