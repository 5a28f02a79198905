internal import ReplayFormat
internal import TextFormats

/// What a client of the HTTP API may do; each role includes the ones before it.
package enum Role: String, CaseIterable, Comparable, Sendable {
    case read, write, operate

    package static func < (one: Role, other: Role) -> Bool {
        allCases.firstIndex(of: one) ?? 0 < allCases.firstIndex(of: other) ?? 0
    }
}

/// A kind of request that a ``ControlSession`` executes: for the tool, on the control socket, or over HTTP.
package struct ControlOperation: Sendable {
    /// The least role that may request the operation over HTTP; nil if it needs a lasting connection.
    ///
    /// On the socket, the permissions of the file decide instead.
    package let role: Role?
    /// Any other member is refused, because a misspelled or newer condition must not be ignored.
    package let members: [String]

    private init(_ role: Role?, _ members: [String]) { (self.role, self.members) = (role, members) }

    private static let selection = ["region", "all", "positions", "keyBase64", "epoch"]

    /// The operations by name.
    package static let all: [String: Self] = [
        "hello": Self(.read, ["version", "store", "operator"]),
        "look": Self(.read, []),
        "health": Self(.read, []),
        "lead": Self(.read, ["after", "waitMs"]),
        "append": Self(.write, ["regions", "epoch", "waitMs"]),
        "ack": Self(.write, ["region", "through", "batch", "epoch"]),
        "heartbeat": Self(.write, ["region", "epoch"]),
        "lease": Self(.write, ["region", "process", "drained"]),
        "wal-start": Self(.write, []),
        "wal-append": Self(.write, ["region", "log", "base", "fence", "raisesFence"]),
        "configure": Self(.operate, DeploymentChange.members + ["epoch"]),
        "fail": Self(.operate, ["region", "to", "force", "epoch", "primaryIsOff", "progress", "reason"]),
        "switchover": Self(.operate, ["region", "epoch", "withinMs", "progress", "reason"]),
        "set-lease": Self(.operate, ["leaseMs", "epoch"]),
        "readmit": Self(.operate, ["region", "maximumPending", "force", "epoch"]),
        "clear-resync": Self(.operate, ["region", "epoch"]),
        "pause": Self(.operate, ["region", "reason", "untilMs", "epoch"]),
        "resume": Self(.operate, ["region", "untilMs", "epoch"]),
        "drop-excess": Self(.operate, ["region", "epoch"]),
        "set-limits": Self(.operate, ["region"] + QueueLimits.names + ["epoch"]),
        "set-total-limits": Self(.operate, ["entries", "bytes", "epoch"]),
        "set-replay": Self(.operate, ReplaySettings.names + ["epoch"]),
        "retry-dead": Self(.operate, selection + ["force", "dropReplaced"]),
        "drop-dead": Self(.operate, selection),
        "accept-clock": Self(.operate, []),
        "wal-reset": Self(.operate, ["log"]),
        "wal-skip": Self(.operate, ["region"]),
        "batch": Self(nil, ["region", "entries", "bytes", "waitMs", "interrupt"]),
        "take": Self(nil, ["region", "queue", "through"]),
        "set-attempts": Self(nil, ["region", "queue", "position", "attempts"]),
        "park": Self(nil, ["region", "queue", "first", "through", "byKey", "attempts", "reason", "rowBytes"]),
    ]
}
