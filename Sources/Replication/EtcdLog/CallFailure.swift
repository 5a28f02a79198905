#if Etcd
internal import GRPCCore
internal import ReplayStore

/// Why a request failed, and whether it may have been executed.
struct CallFailure: Error {
    /// Whether the request had an effect.
    enum Effect: Sendable {
        /// The request never left this process.
        case unsent
        /// A member refused the request before it had any effect.
        case refused
        /// The request may have been executed, or may still be executed.
        case unknown
    }

    /// The cause of a failure, limited to the cases that this module handles differently.
    enum Reason: Sendable {
        case compacted
        case noSpace
        case badToken
        case noAuthentication
        case leaseExists
        case leaseGone
        case deadline
        /// No connection could be made.
        case unreachable
        /// The connection broke, or the gRPC call failed with a transport error instead of a response from etcd.
        case lost
        /// The member belongs to another cluster than the one that has the log.
        case foreign
        case cancelled
        case closed
        case other
    }

    var effect: Effect
    let reason: Reason
    /// Whether a retry may succeed, at another member or later at the same one.
    let isRetryable: Bool
    let message: String
    /// Advice for the operator, as a sentence; nil if the cause is not known.
    var remedy: String?
    /// What is wrong in general, as the sentence with which ``advice`` begins.
    var summary = Self.silence
}

extension CallFailure {
    static let silence = "etcd is not responding."

    /// The reason for leaving a member that still responds.
    static var slow: Self { retry("Another member responds much faster.") }

    /// A failure that this client has found itself, and after which it tries the next member.
    static func retry(_ message: String) -> Self {
        Self(effect: .unknown, reason: .other, isRetryable: true, message: message)
    }

    /// The failure of a request that was not sent because the `EtcdLog` had been closed.
    static var closed: Self {
        Self(effect: .unsent, reason: .closed, isRetryable: false, message: "The log has been closed.")
    }

    /// Converts an error of the gRPC library.
    ///
    /// - Parameters:
    ///   - error: What the library threw.
    ///   - wasSent: Whether the request was handed to a connection.
    ///   - endpoint: The member.
    init(_ error: any Error, wasSent: Bool, to endpoint: Endpoint) {
        guard let error = error as? RPCError else {
            let isCancelled = error is CancellationError
            self.init(
                effect: wasSent ? .unknown : .unsent,
                reason: isCancelled ? .cancelled : .other,
                isRetryable: !isCancelled,
                message: "\(error)"
            )
            return
        }
        // etcd's gRPC server enforces the size limit for requests itself, with a message of its own.
        let isTooLarge = error.code == .resourceExhausted && error.message.contains("larger than max")
        guard isTooLarge || error.message.hasPrefix("etcdserver: ") else {
            self.init(ofConnection: error, wasSent: wasSent, to: endpoint)
            return
        }
        let reason = Self.reason(error.message)
        // Each of these codes means that the request had no effect: the member refused before it proposed the request,
        // or its state machine rejected the entire request. 'database space exceeded' is not among them: etcd also
        // sends it for a transaction that it has executed with the last bytes of the quota.
        let isRefused =
            switch error.code {
            case .invalidArgument, .outOfRange, .notFound, .failedPrecondition, .permissionDenied, .unauthenticated,
                .unimplemented:
                true
            case .resourceExhausted: isTooLarge || error.message.hasSuffix("too many requests")
            default: false
            }
        let isTemporary =
            switch error.code {
            case .invalidArgument: error.message.hasSuffix("revision of auth store is old")
            case .outOfRange, .notFound, .permissionDenied, .unimplemented, .dataLoss: false
            case .failedPrecondition: Self.memberFaults.contains { error.message.hasSuffix($0) }
            default: !isTooLarge
            }
        self.init(
            effect: isRefused ? .refused : .unknown,
            reason: reason,
            isRetryable: (isTemporary || reason == .badToken) && reason != .noSpace,
            message: error.message,
            remedy: Self.remedies.first { error.message.contains($0.error) }?.remedy,
            summary: "etcd cannot serve the request."
        )
    }

    private static let largeRequests =
        "Start etcd's members with a --max-request-bytes of at least 1572864, the default, because an entry has up to "
        + "1 MiB."
    /// The advice for etcd's limits and refusals, by a part of their message.
    private static let remedies: [(error: String, remedy: String)] = [
        ("request is too large", largeRequests), ("larger than max", largeRequests),
        ("too many operations", "Start etcd's members with a higher --max-txn-ops."),
        ("too many requests", "etcd is overloaded. Check the disks of its members, and its other clients."),
        ("no leader", "Start a majority of etcd's members, and check the network between them."),
        ("request timed out", "Check that a majority of etcd's members is running, and check their disks."),
        ("permission denied", "Grant the user's role access to the prefix, and the role root for compactions."),
        ("authentication failed", "Check the user and the password."),
    ]

    /// Whether the failure is a timeout or a lost connection, for which no cause is known.
    var isUnexplained: Bool { (reason == .deadline || reason == .lost) && remedy == nil }

    /// Whether the gRPC library could not decode a response, which is also how it reports one above the size limit.
    var isUndecodable: Bool { reason == .lost && message.contains("Failed to decode message") }

    /// Whether the error is a normal response of a working cluster.
    var isServed: Bool { [.compacted, .noSpace, .leaseExists, .leaseGone].contains(reason) }

    /// The error messages of a member that cannot serve the request, although another member may.
    ///
    /// etcd 3.4 and 3.5 send the code `unavailable` with all but the first message; 3.6 sends `failedPrecondition`.
    private static let memberFaults = [
        "not leader", "not capable", "rpc not supported for learner", "cluster version not found during downgrade",
    ]

    /// The same failure, marked as not retryable.
    var final: Self { Self(effect: effect, reason: reason, isRetryable: false, message: message) }

    /// Returns a copy of this failure with the message and the remedy of `other`, which describes the cause better.
    func explained(by other: Self) -> Self {
        var failure = Self(effect: effect, reason: reason, isRetryable: isRetryable, message: other.message)
        (failure.remedy, failure.summary) = (other.remedy, other.summary)
        return failure
    }

    private static func reason(_ message: String) -> Reason {
        let reasons: [(String, Reason)] = [
            ("required revision has been compacted", .compacted),
            ("database space exceeded", .noSpace),
            ("invalid auth token", .badToken),
            ("revision of auth store is old", .badToken),
            ("user name is empty", .badToken),
            ("authentication is not enabled", .noAuthentication),
            ("lease already exists", .leaseExists),
            ("requested lease not found", .leaseGone),
        ]
        return reasons.first { message.hasSuffix($0.0) }?.1 ?? .other
    }

    /// Converts a transport error, as opposed to an error that etcd returned.
    private init(ofConnection error: RPCError, wasSent: Bool, to endpoint: Endpoint) {
        let fault = ConnectionFault(error, endpoint)
        // HTTP/2 guarantees that the server has not processed a stream that it refused.
        let isRefused = error.message.hasSuffix("refused stream).")
        let isLate = error.code == .deadlineExceeded
        self.init(
            effect: isRefused ? .refused : wasSent ? .unknown : .unsent,
            reason: isLate ? .deadline : fault?.isUnreachable == true ? .unreachable : .lost,
            isRetryable: true,
            message: fault?.cause ?? (isLate ? "\(endpoint) did not answer in time" : "\(endpoint): \(error)"),
            remedy: fault?.remedy
        )
        if fault?.isUnreachable == false { summary = "The connection to etcd fails." }
    }

    /// The message for the user: why the log cannot be reached, and what to do.
    var advice: String {
        switch reason {
        case .noSpace:
            "The etcd cluster's space is used up (NOSPACE): \(message). Trim the log; then compact and defragment "
                + "etcd, or raise its --quota-backend-bytes, and end the alarm with 'etcdctl alarm disarm'."
        case .badToken, .noAuthentication:
            "etcd rejects the user: \(message). Check the user and the password."
        case .closed: message
        case .cancelled: "The task was cancelled."
        default:
            isRetryable
                ? "\(summary) \(message). " + (remedy ?? "Check etcd's members and the endpoints, then try again.")
                : "etcd refuses: \(message)." + (remedy.map { " \($0)" } ?? "")
        }
    }

    /// The error for a read, or for a write that was certainly not executed.
    var unavailable: HoldfastError { HoldfastError(code: .logUnavailable, message: advice) }
}
#endif
