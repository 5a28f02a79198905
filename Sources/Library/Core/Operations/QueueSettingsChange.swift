package import HoldfastTextFormats
package import ReplayFormat
internal import ReplayStore

// Validation and partial updates of a queue's settings.

extension ReplaySettings {
    package static let names = standard.members("r").all.map(\.0)

    /// The ranges of valid values for the replay settings.
    package enum Valid {
        package static let batchEntries = 1...UInt64(StoreLimits.callEntriesMax)
        package static let batchBytes = 1...UInt64(StoreLimits.callBytesMax)
        /// The valid range of the rate limit in entries per second, and of the maximum number of attempts.
        package static let count = 1...UInt64(UInt32.max)
        package static let bytesRate = 1...UInt64.max
        /// The valid range of the send timeout and of the backoff bounds: up to one day.
        package static let milliseconds: ClosedRange<UInt64> = 1...86_400_000
    }

    /// Applies the fields of a request to these settings; null removes a limit.
    package func changed(by json: JSON) throws(JSONError) -> Self {
        let members = try BodyFields(json, known: Self.names)
        func number(_ name: String, _ range: ClosedRange<UInt64>) throws(JSONError) -> UInt32? {
            try members.number(name, range).map { UInt32(clamping: $0) }
        }
        var settings = self
        settings.batchEntriesMax = try number("batchEntries", Valid.batchEntries) ?? batchEntriesMax
        settings.batchBytesMax = try number("batchBytes", Valid.batchBytes) ?? batchBytesMax
        settings.timeoutMilliseconds = try number("timeoutMs", Valid.milliseconds) ?? timeoutMilliseconds
        settings.backoffBaseMilliseconds = try number("backoffBaseMs", Valid.milliseconds) ?? backoffBaseMilliseconds
        settings.backoffMaxMilliseconds = try number("backoffMaxMs", Valid.milliseconds) ?? backoffMaxMilliseconds
        if members.contains("rate") { settings.entriesPerSecondMax = try number("rate", Valid.count) }
        if members.contains("bytesRate") {
            settings.bytesPerSecondMax = try members.number("bytesRate", Valid.bytesRate)
        }
        if members.contains("attemptsMax") { settings.attemptsMax = try number("attemptsMax", Valid.count) }
        if let name = try members.read("exhausted", \.stringValue, "a string") {
            guard let exhaustion = Exhaustion(name: name) else {
                throw JSONError("\"exhausted\" is '\(name)'; give halt, park or parkKey.")
            }
            settings.exhaustion = exhaustion
        }
        if let name = try members.read("receipts", \.stringValue, "a string") {
            guard let receipts = Receipts(rawValue: name) else {
                throw JSONError("\"receipts\" is '\(name)'; give auto, required or off.")
            }
            settings.receipts = receipts
        }
        guard settings.backoffBaseMilliseconds <= settings.backoffMaxMilliseconds else {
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

    /// Applies the fields of a request to these limits; null removes a limit.
    package func changed(by json: JSON) throws(JSONError) -> Self {
        _ = try BodyFields(json, known: Self.names)
        // The first field with a given name wins, so the request overrides the current values.
        return try Self(JSONFields((JSONFields(json: json)?.all ?? []) + members.all))
    }
}

extension TotalLimits {
    /// Applies the fields of a request to these limits; null removes a limit.
    package func changed(by json: JSON) throws(JSONError) -> Self {
        let members = try BodyFields(json, known: ["entries", "bytes"])
        return Self(
            entriesMax: members.contains("entries") ? try members.number("entries") : entriesMax,
            bytesMax: members.contains("bytes") ? try members.number("bytes") : bytesMax
        )
    }
}
