#if Etcd
/// The connections to etcd's members, and the one in use.
///
/// The configured endpoints are preferred. The other connections lead to members that were discovered through etcd's
/// member list. They are used only if no configured endpoint is reachable, for example because all the original members
/// have been replaced.
struct Members: Sendable {
    private struct Member: Sendable {
        let connection: Connection
        let isConfigured: Bool
        /// The value of the counter `failures` at this member's last failure, which ranks the members for failover.
        ///
        /// A configured member that has never failed has 0.
        var failure = 0
        /// Whether the last failure was that no connection could be made.
        var isUnreachable = false
    }

    /// The interval between refreshes of the member list.
    private static let refreshInterval = Duration.seconds(5)
    /// The maximum number of attempts to connect to a discovered address.
    ///
    /// The attempts are limited because some members can only be reached from their own network.
    private static let triesMax = 5

    private(set) var current: Connection
    private var members: [Member]
    private var failures = 0
    /// The number of attempts to connect to each address that was discovered through etcd's member list.
    private var tries: [Endpoint: Int] = [:]
    private var nextRefresh = ContinuousClock.now

    init(_ configured: [Connection]) {
        current = configured[0]
        members = configured.map { Member(connection: $0, isConfigured: true) }
    }

    var all: [Connection] { members.map(\.connection) }

    /// Records a failure of `connection`, and switches to the member that failed least recently.
    ///
    /// - Returns: The next member; nil if `connection` is no longer in use, or if there is no alternative.
    mutating func failOver(from connection: Connection, isUnreachable: Bool) -> Connection? {
        guard let index = members.firstIndex(where: { $0.connection === connection }) else { return nil }
        failures += 1
        members[index].failure = failures
        members[index].isUnreachable = isUnreachable
        guard connection === current else { return nil }
        let isLost = members.allSatisfy { $0.isUnreachable || !$0.isConfigured }
        let next = members.filter { $0.isConfigured || isLost }.min { $0.failure < $1.failure }
        guard let next, next.connection !== connection else { return nil }
        current = next.connection
        // The failed member may have been replaced, so refresh the member list soon.
        nextRefresh = .now
        tries = [:]
        return current
    }

    /// Switches to `next` if `connection` is in use, and returns whether it was.
    mutating func switchMember(from connection: Connection, to next: Connection) -> Bool {
        guard connection === current else { return false }
        current = next
        return true
    }

    /// Whether the member list is due for a refresh; returns true to only one caller per interval.
    mutating func claimRefresh() -> Bool {
        guard ContinuousClock.now >= nextRefresh else { return false }
        nextRefresh = ContinuousClock.now + Self.refreshInterval
        return true
    }

    /// Removes the members that are not among `endpoints`, except for the configured ones and the one in use.
    ///
    /// - Returns: The removed connections, and the endpoints that the caller should try to connect to.
    mutating func updateEndpoints(to endpoints: Set<Endpoint>) -> (removed: [Connection], missing: Set<Endpoint>) {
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
        // Treat the new member as if it had just failed, so that a failover tries the existing members first.
        members.append(Member(connection: connection, isConfigured: false, failure: failures))
    }
}
#endif
