package import HoldfastTextFormats
internal import RegionFailover
package import ReplayFormat
internal import ReplayStore

// Partial changes of a queue's settings: an absent field keeps its value, and null removes a limit.

extension ReplaySettings {
    package static let names = standard.members("r").all.map(\.0)

    /// The valid values of each numeric field; the durations can be up to one day.
    package static let ranges: KeyValuePairs<String, ClosedRange<UInt64>> = [
        "batchEntries": 1...UInt64(StoreLimits.callEntriesMax), "batchBytes": 1...UInt64(StoreLimits.callBytesMax),
        "rate": 1...UInt64(UInt32.max), "bytesRate": 1...UInt64.max, "timeoutMs": 1...86_400_000,
        "attemptsMax": 1...UInt64(UInt32.max), "backoffBaseMs": 1...86_400_000, "backoffMaxMs": 1...86_400_000,
    ]

    package func changed(by change: JSONFields) throws(JSONError) -> Self {
        for (name, range) in Self.ranges {
            guard let number: UInt64 = try change.optional(name), !range.contains(number) else { continue }
            throw JSONError("\"\(name)\" is \(number); give \(range.lowerBound) to \(range.upperBound).")
        }
        if let name: String = try change.optional("exhausted"), Exhaustion(name: name) == nil {
            throw JSONError("\"exhausted\" is '\(name)'; give halt, park or parkKey.")
        }
        let given = change.all.filter { !$0.1.isNull || ["rate", "bytesRate", "attemptsMax"].contains($0.0) }
        let settings = try Self(JSONFields(given) + members("r"))
        let changesBackoff = change.contains("backoffBaseMs") || change.contains("backoffMaxMs")
        guard !changesBackoff || settings.backoffBaseMilliseconds <= settings.backoffMaxMilliseconds else {
            throw JSONError(
                "\"backoffBaseMs\" is \(settings.backoffBaseMilliseconds); give at most \"backoffMaxMs\", which is "
                    + "\(settings.backoffMaxMilliseconds)."
            )
        }
        return settings
    }
}

extension QueueLimits {
    package static let names = ["entries", "bytes", "ageMs", "overflow", "sharePercent"]

    package func changed(by change: JSONFields) throws(JSONError) -> Self { try Self(change + members) }
}

extension TotalLimits {
    package static let names = ["entries", "bytes"]

    package func changed(by change: JSONFields) throws(JSONError) -> Self { try Self(change + members) }
}

// Each change reads the present settings, and stores the new ones only if those are still in effect.
extension ControlTarget {
    func changeLimits(of region: RegionID, ifEpoch: UInt64?, _ change: (QueueLimits) throws -> QueueLimits)
        async throws -> QueueLimits
    {
        try await replace(
            ifEpoch: ifEpoch,
            change,
            by: { .setLimits(region, $0) },
            reading: { try await store.statistics(of: region).limits }
        )
    }

    /// Changes the replay settings that `fields` names.
    ///
    /// Setting only `receipts` forgets that the region has given any, even if the value stays the same. Beside other
    /// settings it does not, because a client may return all that it has read, or declare them at each start.
    func changeReplaySettings(of region: RegionID, ifEpoch: UInt64?, by fields: JSONFields) async throws
        -> ReplaySettings
    {
        func change(by fields: JSONFields) async throws -> ReplaySettings {
            try await replace(
                ifEpoch: ifEpoch,
                { try $0.changed(by: fields) },
                by: { .setReplaySettings(region, $0) },
                reading: { try await store.replaySettings(for: region) }
            )
        }
        let namesOthers = ReplaySettings.names.contains { $0 != "region" && $0 != "receipts" && fields.contains($0) }
        if !namesOthers, try fields.optional("receipts", String.self) == ReplaySettings.Receipts.auto.rawValue {
            _ = try await linearizableMachine()
            let record = try await store.read { (view) throws(HoldfastError) in try view.deliveries(to: region) }
            // The store forgets only when the value changes. For a region that owes receipts, `required` demands the
            // same as `auto`, so nothing is lost or stalled if the second change does not follow.
            if record.receipts != nil {
                _ = try await change(by: ["receipts": ReplaySettings.Receipts.required.rawValue])
            }
        }
        return try await change(by: fields)
    }

    func replace<Settings>(
        ifEpoch: UInt64?,
        _ change: (Settings) throws -> Settings,
        by command: (Settings) -> FailoverCommand,
        reading read: () async throws -> Settings
    ) async throws -> Settings {
        try await retryingConcurrentChanges {
            _ = try await linearizableMachine()
            let present = try await read()
            let new = try change(present)
            try await perform(command(new), if: .init(ifEpoch: ifEpoch, ifSettings: command(present)))
            return new
        }
    }

    /// Repeats `body` while another change overtakes it; one of the competing changes succeeds in each round.
    func retryingConcurrentChanges<Value>(_ body: () async throws -> Value) async throws -> Value {
        for _ in 1..<256 {
            do {
                return try await body()
            } catch let error as HoldfastError where error.field == HoldfastError.concurrentChange.field {}
        }
        return try await body()
    }
}

extension HoldfastError {
    static let concurrentChange = {
        var error = HoldfastError(
            code: .illegalTransition,
            message: "A concurrent request changed these settings. Nothing was changed. Retry this request."
        )
        error.field = "concurrentChange"
        return error
    }()
}
