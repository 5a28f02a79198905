internal import ReplayStore

/// A rule that the conformance suites check; the article "Plug into your Raft" explains each.
public enum ConformanceRule: Int, Sendable, Hashable, CaseIterable {
    /// Entries are delivered in order, and an index never has two different commands.
    case entries = 1
    /// An entry may be delivered more than once.
    case repetition
    /// A command is executed once, however often it is proposed.
    case retries
    /// A state machine's state depends only on the entries of the log, and not on batching, restarts or a local clock.
    case effects
    /// A refused command is an ordinary outcome, whereas a malformed command stops the replica.
    case refusals
    /// A snapshot replaces an older state, but never a newer one.
    case snapshots
    /// The log may delete entries that the members no longer need.
    case trimming
    /// A linearizable read reflects everything that was acknowledged before it began.
    case reads
    /// There is one leader at a time, and a deposed leader cannot change the state.
    case leadership
    /// A large command is split across several entries.
    case parts
    /// Members compare digests of their states to detect divergence.
    case digests
    /// An unknown command stops the replica.
    case versions
    /// A member detects that its log has been replaced.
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

    /// The rule that the case checks, as the article "Plug into your Raft" lists it; nil for one of your own.
    public var rule: ConformanceRule? { ConformanceRule(rawValue: line) }

    /// The name or number of the rule, followed by the name of the case.
    public var description: String { "\(rule.map { "\($0)" } ?? "\(line)"): \(name)" }

    /// Runs the case.
    ///
    /// - Throws: ``ConformanceFailure`` if the property does not hold, or the error of the implementation.
    public func run() async throws { try await body() }
}

/// Throws a ``ConformanceFailure`` if a condition is false.
func require(_ holds: Bool, _ what: @autoclosure () -> String) throws {
    guard holds else { throw ConformanceFailure(what()) }
}

/// Throws a ``ConformanceFailure`` if two values differ.
func require<Value: Equatable>(_ found: Value, is expected: Value, _ what: @autoclosure () -> String) throws {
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
