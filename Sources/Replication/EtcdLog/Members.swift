#if Etcd
/// The connections to etcd's members, and the one in use.
///
/// Those to the configured endpoints come first. The others belong to members that etcd has named since. They are used
/// once no configured endpoint can be reached, for example because all members have been replaced.
struct Members: Sendable {
    private struct Member: Sendable {
        let connection: Connection
        let isConfigured: Bool
        /// The number of its last failure; 0 before the first.
        var failure = 0
        /// Whether the last failure was that no connection could be made.
        var isUnreachable = false
    }

    /// How often to ask for the members' addresses.
    private static let learnEvery = Duration.seconds(5)
    /// How often to try an address that does not lead to a member.
    ///
    /// Some members can only be reached from their own network.
    private static let triesMax = 5

    private(set) var current: Connection
    private var members: [Member]
    private var failures = 0
    /// How often each address that etcd names was tried.
    private var tries: [Endpoint: Int] = [:]
    private var learnAt = ContinuousClock.now

    init(_ configured: [Connection]) {
        current = configured[0]
        members = configured.map { Member(connection: $0, isConfigured: true) }
    }

    var all: [Connection] { members.map(\.connection) }

    /// Records a failure of `connection`, and switches from it to the member that has not failed for the longest time.
    ///
    /// - Returns: The next member; nil if another one than `connection` is in use, or if there is no other.
    mutating func moveOn(from connection: Connection, isUnreachable: Bool) -> Connection? {
        guard let index = members.firstIndex(where: { $0.connection === connection }) else { return nil }
        failures += 1
        members[index].failure = failures
        members[index].isUnreachable = isUnreachable
        guard connection === current else { return nil }
        let isLost = members.allSatisfy { $0.isUnreachable || !$0.isConfigured }
        let next = members.filter { $0.isConfigured || isLost }.min { $0.failure < $1.failure }
        guard let next, next.connection !== connection else { return nil }
        current = next.connection
        // The member may have been replaced.
        learnAt = .now
        tries = [:]
        return current
    }

    /// Whether it is time to ask for the members' addresses; true for one caller.
    mutating func mustLearn() -> Bool {
        guard ContinuousClock.now >= learnAt else { return false }
        learnAt = ContinuousClock.now + Self.learnEvery
        return true
    }

    /// Removes the members that are not among `endpoints`, except for the configured ones and the one in use.
    ///
    /// - Returns: The removed connections, and those endpoints to which a connection is to be tried.
    mutating func change(to endpoints: Set<Endpoint>) -> (removed: [Connection], missing: Set<Endpoint>) {
        let gone = members.filter {
            !$0.isConfigured && !endpoints.contains($0.connection.endpoint) && $0.connection !== current
        }
        members.removeAll { member in gone.contains { $0.connection === member.connection } }
        let missing = endpoints.subtracting(members.map(\.connection.endpoint))
            .filter { tries[$0, default: 0] < Self.triesMax }
        for endpoint in missing { tries[endpoint, default: 0] += 1 }
        return (gone.map(\.connection), missing)
    }

    mutating func add(_ connection: Connection) {
        // The configured ones that have not failed lately come before it.
        members.append(Member(connection: connection, isConfigured: false, failure: failures))
    }
}
#endif
