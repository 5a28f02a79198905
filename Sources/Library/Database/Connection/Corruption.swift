private import HoldfastPlatform

/// What a process knows about corruption in its database.
///
/// The region tells the store, which marks it as needing a resync. It keeps its heartbeats, so that a primary without
/// an eligible successor can still write to its intact tables.
final class Corruption: Sendable {
    /// The operation that failed because of the corruption; repeating it shows whether the database was repaired.
    enum FailedOperation: Sendable {
        case write(WALEntry)
        case inspection(String)
        /// Holdfast's own statements cannot be repeated alone, but the next transaction runs them again.
        case ownStatement
    }

    private struct Finding: Sendable {
        var error: String
        var operation: FailedOperation
        var isConfirmed: Bool
        var nextRetest: Deadline
    }

    private static let retestMilliseconds: Int64 = 10_000

    private let finding = Lock<Finding?>(nil)
    /// Counts the errors, so that a retest can tell whether it has caused one.
    private let errorCount = Lock(0)
    private let time: any TimeSource

    init(_ time: any TimeSource) { self.time = time }

    /// The database's error; nil if it is intact, as far as is known.
    var error: String? { finding.withLock { $0?.isConfirmed == true ? $0?.error : nil } }

    /// Whether it is time for ``retest(on:)``.
    var isRetestDue: Bool { finding.withLock { $0?.nextRetest }?.isReached ?? false }

    /// Records an error of the database.
    ///
    /// One that background work has met counts only once a retest has confirmed it, because no write has failed, and a
    /// single bad read should not cost a failover.
    func record(_ error: any Error, during operation: FailedOperation) {
        errorCount.withLock { $0 += 1 }
        let isConfirmed = if case .inspection = operation { false } else { true }
        finding.withLock { finding in
            guard finding == nil || isConfirmed && finding?.isConfirmed == false else { return }
            finding = Finding(
                error: error.summary,
                operation: operation,
                isConfirmed: isConfirmed,
                nextRetest: Deadline(after: Self.retestMilliseconds, on: time)
            )
        }
    }

    /// Repeats what has met the corruption, without any effect, and confirms the finding or forgets it.
    ///
    /// A repetition that is cut short, for example by a lock, proves nothing, and leaves the finding as it is.
    func retest(on connection: WALConnection) async throws {
        guard let operation = finding.withLock({ $0?.operation }) else { return }
        let before = errorCount.withLock { $0 }
        let hasPassed = try await connection.withRollback { try await Self.passesRetest(operation, in: &$0) }
        let isFoundAgain = errorCount.withLock { $0 > before }
        finding.withLock { finding in
            finding?.nextRetest = Deadline(after: Self.retestMilliseconds, on: time)
            if isFoundAgain { finding?.isConfirmed = true } else if hasPassed { finding = nil }
        }
    }

    /// Whether the operation succeeds, or fails for good: the table may be gone by now, or the write be invalid.
    private static func passesRetest(_ operation: FailedOperation, in transaction: inout WALTransaction) async throws
        -> Bool
    {
        switch operation {
        case .write(let entry):
            do {
                guard case .postponed = try await transaction.apply(entry, isNew: false) else { return true }
                return false
            } catch {
                return (error as? WALTransaction.Aborted)?.kind == .rejected
            }
        case .inspection(let statement):
            try await transaction.catalog.configureTransaction()
            do {
                _ = try await transaction.connection.inspect(statement)
                return true
            } catch {
                return await !transaction.connection.cause(of: error).isTransient
            }
        case .ownStatement: return true
        }
    }
}
