internal import ReplayStore

/// A rule that the conformance suites check.
public enum ConformanceRule: Int, Sendable, Hashable, CaseIterable {
    /// Entries are delivered in order, with increasing indices.
    ///
    /// Gaps are allowed, but one index never has two different commands.
    case entries = 1
    /// An entry may be delivered again, and then has no effect.
    case repetition
    /// A retried command keeps its `ProposalID` and is executed once, even if the log contains it twice.
    case retries
    /// A command's effects depend only on earlier entries, never on a local clock, limit or disk.
    ///
    /// A command is rejected with `clockStep` if its time is more than a minute ahead of the log's time plus the time
    /// that its proposer knows to have passed since: by its monotonic clock, or by the wall clocks of a majority of the
    /// members.
    case effects
    /// A refused command is an ordinary outcome, whereas a malformed command stops the replica.
    ///
    /// The replica stops before the entry that it cannot decode.
    case refusals
    /// A snapshot replaces an older state, but never a newer one.
    ///
    /// A damaged snapshot is rejected.
    case snapshots
    /// The log may delete entries that the members no longer need.
    ///
    /// These are the entries that `FailoverStateMachine.sync()` has confirmed on every member, and also those that
    /// only a member far behind still needs. A member that needs discarded entries installs a snapshot.
    case trimming
    /// A linearizable read reflects everything that was acknowledged before it began.
    case reads
    /// There is one leader at a time, and a deposed leader cannot change the state.
    ///
    /// Leadership can end at any moment. A command that was proposed under it is executed only if it reaches the log
    /// before the next leader takes over.
    case leadership
    /// A command that is too large for one entry is split across several, and is executed when the last one is applied.
    case parts
    /// Members compare digests of their states to detect divergence.
    ///
    /// They do so after an election or a restart, and within a minute of any change. A member that differs from the
    /// majority stops. If there is no majority, all members stop.
    case digests
    /// A replica stops before a command that it does not know.
    ///
    /// The leader completes an upgrade once all members report the new version. If the log does not store the whole
    /// `MemberReport`, call `ReplicatedController.raiseVersion(members:)` after you have replaced the last member.
    case versions
    /// A replica stops with `logWentBack` if it finds a different log, or one that ends before its applied index.
    case identity
    /// A restarted member keeps its durable state, and the log redelivers the entries that the member had not synced.
    case restarts
    /// Calls complete, and are executed once, while the engine changes its leader.
    case outages
}

/// The expected and the actual behaviour of an implementation that fails a conformance case.
public struct ConformanceFailure: Error, Sendable, Hashable, CustomStringConvertible {
    /// The failure as text.
    public var description: String

    /// Creates a failure.
    public init(_ description: String) { self.description = description }
}

/// One case of a conformance suite.
///
/// The suites do not depend on a test framework, so you can also run them from XCTest or from an executable:
/// `for test in conformance.cases { print(test); try await test.run() }`.
///
/// With a fast engine, a case that passes takes seconds, but **a case that fails can take minutes**. To tolerate slow
/// machines, the suites for plugs and logs let their members retry a proposal or a read for 120 seconds, and cancel a
/// case after 240 seconds.
public struct ConformanceCase: Sendable, CustomStringConvertible {
    /// The raw value of the `ConformanceRule` that the case checks, or the number of a rule of your own.
    public var line: Int
    /// A sentence that states the property that the case checks.
    public var name: String
    private let body: @Sendable () async throws -> Void

    /// Creates a case whose `body` throws a ``ConformanceFailure`` if the property does not hold.
    public init(_ rule: ConformanceRule, _ name: String, _ body: @escaping @Sendable () async throws -> Void) {
        self.init(rule.rawValue, name, body)
    }

    /// Creates a case for a rule of your own, which is identified by the number `line`.
    public init(_ line: Int, _ name: String, _ body: @escaping @Sendable () async throws -> Void) {
        self.line = line
        self.name = name
        self.body = body
    }

    /// The rule that the case checks; nil for one of your own.
    public var rule: ConformanceRule? { ConformanceRule(rawValue: line) }

    /// The name or number of the rule, followed by the name of the case.
    public var description: String { "\(rule.map { "\($0)" } ?? "\(line)"): \(name)" }

    /// Runs the case.
    ///
    /// - Throws: ``ConformanceFailure`` if the property does not hold, or the error of the implementation.
    public func run() async throws { try await body() }
}

/// Throws a ``ConformanceFailure`` if a condition is false.
package func require(_ holds: Bool, _ what: @autoclosure () -> String) throws {
    guard holds else { throw ConformanceFailure(what()) }
}

/// Throws a ``ConformanceFailure`` if two values differ.
package func require<Value: Equatable>(_ found: Value, is expected: Value, _ what: @autoclosure () -> String) throws {
    guard found == expected else { throw ConformanceFailure("\(what()): \(found), expected \(expected)") }
}

/// The code of the error that `body` throws; nil if it throws none.
func code(_ body: () async throws -> Void) async throws -> HoldfastError.Code? {
    do {
        try await body()
        return nil
    } catch let error as HoldfastError {
        return error.code
    }
}
