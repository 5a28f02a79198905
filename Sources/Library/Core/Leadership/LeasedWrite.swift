private import Synchronization

/// A controller in this process, whose appends can take their epoch from a keeper's running write.
package protocol LeaseIssuer: Sendable {
    var leases: LeaseTracker { get }
}

/// A call of ``LeadKeeper/write(waitMilliseconds:_:)``, as the tasks within it see it.
final class LeasedWrite: Sendable {
    @TaskLocal private static var current: LeasedWrite?

    private let issuer: LeaseTracker
    private let epoch: UInt64
    /// The enclosing write, which may belong to another deployment.
    private let outer = LeasedWrite.current
    /// A task that was started within the write can outlive it, and must not carry its epoch forever.
    private let isRunning = Atomic(true)

    private init(_ issuer: LeaseTracker, epoch: UInt64) {
        self.issuer = issuer
        self.epoch = epoch
    }

    /// Runs `body`, whose appends through the controller that has `issuer` then expect `epoch` by default.
    static func run<Value>(_ issuer: LeaseTracker, epoch: UInt64, _ body: (UInt64) async throws -> Value)
        async rethrows -> Value
    {
        let write = LeasedWrite(issuer, epoch: epoch)
        defer { write.isRunning.store(false, ordering: .relaxed) }
        return try await $current.withValue(write) { try await body(epoch) }
    }

    /// The epoch of the innermost running write under a lease of `issuer`; nil if the current task is in none.
    static func epoch(from issuer: LeaseTracker) -> UInt64? {
        guard let current else { return nil }
        return sequence(first: current, next: \.outer)
            .first { $0.issuer === issuer && $0.isRunning.load(ordering: .relaxed) }?.epoch
    }
}
