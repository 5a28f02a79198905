#if Etcd
import Holdfast
import TextFormats

extension ReplaySettings {
    private static let known = [
        "region", "batchEntries", "batchBytes", "rate", "bytesRate", "timeoutMs", "attemptsMax", "exhausted",
        "backoffBaseMs", "backoffMaxMs",
    ]
    private static let dayMilliseconds: UInt64 = 86_400_000

    /// The settings with the changes that a request's body names; null removes a limit.
    func changed(by body: [UInt8]) throws -> Self {
        let members = try BodyMembers(body, known: Self.known)
        let large = UInt64(UInt32.max)
        var settings = self
        func set(_ name: String, _ path: WritableKeyPath<Self, UInt32>, _ range: ClosedRange<UInt64>) throws {
            if let number = try members.number(name, range) { settings[keyPath: path] = UInt32(clamping: number) }
        }
        try set("batchEntries", \.batchEntriesMax, 1...UInt64(StoreLimits.callEntriesMax))
        try set("batchBytes", \.batchBytesMax, 1...UInt64(StoreLimits.callBytesMax))
        try set("timeoutMs", \.timeoutMilliseconds, 1...Self.dayMilliseconds)
        try set("backoffBaseMs", \.backoffBaseMilliseconds, 1...Self.dayMilliseconds)
        try set("backoffMaxMs", \.backoffMaxMilliseconds, 1...Self.dayMilliseconds)
        if members.names("rate") {
            settings.entriesPerSecondMax = try members.number("rate", 1...large).map { UInt32(clamping: $0) }
        }
        if members.names("bytesRate") { settings.bytesPerSecondMax = try members.number("bytesRate", 1...UInt64.max) }
        if members.names("attemptsMax") {
            settings.attemptsMax = try members.number("attemptsMax", 1...large).map { UInt32(clamping: $0) }
        }
        if let name = try members.read("exhausted", \.stringValue, "a string") {
            guard let exhaustion = Exhaustion(name: name) else {
                throw BadRequest("\"exhausted\" is '\(name)'; give halt, park or parkKey.")
            }
            settings.exhaustion = exhaustion
        }
        guard settings.backoffBaseMilliseconds <= settings.backoffMaxMilliseconds else {
            throw BadRequest(
                "\"backoffBaseMs\" is \(settings.backoffBaseMilliseconds); give at most \"backoffMaxMs\", which is "
                    + "\(settings.backoffMaxMilliseconds)."
            )
        }
        return settings
    }
}
#endif
