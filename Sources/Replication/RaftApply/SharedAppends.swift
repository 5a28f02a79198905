internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Batches concurrent appends into one log command, in the manner of a group commit.
///
/// The first call is proposed at once. Calls that arrive while it is in flight share the next command, because a
/// command with many writes costs the cluster about as much as one with few. If a shared command is refused because of
/// one call's writes, each call is retried alone, so that the others still succeed.
///
/// Callers usually append again as soon as they have their result. If the next command were proposed immediately, they
/// would split into two groups that alternate. The next command therefore lingers briefly, until as many new calls have
/// arrived as the previous command completed. A single caller never waits. These delays only tune the throughput, and
/// are often below a millisecond, so they use the system's clock instead of a `TimeSource`.
final class SharedAppends: Sendable {
    /// The regions and the expected epoch of an append, which must be equal for all appends that share a command.
    struct Target: Hashable, Sendable {
        let regions: [RegionID]
        let ifEpoch: UInt64?
    }

    typealias Outcome = Result<[AppendReceipt], HoldfastError>

    /// Sends writes as one command.
    typealias Send = @Sendable ([OutstandingWrite], Target) async throws(HoldfastError) -> [AppendReceipt]

    /// The maximum number of commands in flight.
    private static let commandsMax = 2
    /// How long the previous command must have been in flight before a partly filled one is pipelined behind it.
    ///
    /// On a fast log, pipelining would only produce smaller batches at a higher cost. Between distant members, it
    /// reduces latency.
    private static let pipelineAfterNanoseconds: UInt64 = 20_000_000
    /// The maximum time for which a command is delayed so that more appends can join it.
    ///
    /// The delay also never exceeds the latency of the previous command.
    private static let lingerNanosecondsMax: UInt64 = 5_000_000
    /// The limits on the bytes and the writes in a shared command; a larger call is sent alone.
    static let bytesMax = 256 << 10
    static let writesMax = 4096

    fileprivate struct State: Sendable {
        var waiting: [SharedAppend] = []
        var commandsInFlight = 0
        /// When the last command was proposed, in nanoseconds of the monotonic clock.
        var sentAt: UInt64 = 0
        /// The total size and the number of the writes that have arrived since the last command was proposed.
        var arrived = (bytes: 0, writes: 0)
        /// The next command is delayed until `calls` appends are waiting, but not beyond the monotonic time `until`.
        var linger: (calls: Int, until: UInt64) = (0, 0)
    }

    private let state = Lock(State())
    private let send: Send

    init(_ send: @escaping Send) { self.send = send }

    /// Appends writes, alone or together with those of other calls.
    func append(_ writes: [OutstandingWrite], to target: Target) async throws(HoldfastError) -> [AppendReceipt] {
        let call = SharedAppend(writes, target)
        let outcome = await withTaskCancellationHandler {
            await withCheckedContinuation { waiting in
                call.setContinuation(waiting)
                state.withLock { state in
                    state.waiting.append(call)
                    state.arrived = (state.arrived.bytes + call.bytes, state.arrived.writes + writes.count)
                }
                proposeIfDue()
                if Task.isCancelled { cancel(call) }
            }
        } onCancel: {
            cancel(call)
        }
        return try outcome.get()
    }

    private func cancel(_ call: SharedAppend) {
        let hasWaited = state.withLock { state in
            guard let place = state.waiting.firstIndex(where: { $0 === call }) else { return false }
            state.waiting.remove(at: place)
            return true
        }
        let error =
            hasWaited
            ? HoldfastError.notProposed
            : HoldfastError(
                code: .outcomeUnknown,
                message:
                    "The task was cancelled while the append was in flight. Retry it: writes that carry your own "
                    + "identities are deduplicated."
            )
        call.complete(with: .failure(error))
    }

    /// Proposes the waiting appends as one command, unless it should wait for more appends or for a command in flight.
    private func proposeIfDue() {
        let now = System.monotonicNanoseconds
        let calls = state.withLock { state -> [SharedAppend] in
            guard state.commandsInFlight < Self.commandsMax, let first = state.waiting.first else { return [] }
            let isFull = state.arrived.bytes >= Self.bytesMax || state.arrived.writes >= Self.writesMax
            guard isFull || state.waiting.count >= state.linger.calls || now >= state.linger.until else { return [] }
            guard state.commandsInFlight == 0 || isFull || now > state.sentAt + Self.pipelineAfterNanoseconds else {
                return []
            }
            (state.commandsInFlight, state.sentAt, state.arrived) = (state.commandsInFlight + 1, now, (0, 0))
            return state.takeGroup(for: first.target)
        }
        guard !calls.isEmpty else { return }
        // Propose in a separate task, so that cancelling one caller does not cancel the appends of the other callers.
        Task.onPreferredExecutor {
            var writes: [OutstandingWrite] = []
            for call in calls where !call.writes.isEmpty {
                writes += call.writes
                writes[writes.count - 1].endsAppend = true
            }
            let outcome = await self.propose(writes, to: calls[0].target)
            self.finishCommand(callers: calls.count, sentAt: now)
            await self.complete(calls, with: outcome)
        }
    }

    /// Records that a command has completed, and delays the next one briefly so that its `count` callers can join it.
    private func finishCommand(callers count: Int, sentAt: UInt64) {
        let now = System.monotonicNanoseconds
        let nanoseconds = min(Self.lingerNanosecondsMax, now - sentAt)
        let expected = state.withLock { state in
            assert(
                (1...Self.commandsMax).contains(state.commandsInFlight),
                "\(state.commandsInFlight) commands are in flight"
            )
            state.commandsInFlight -= 1
            state.linger = (state.waiting.count + count, now + nanoseconds)
            return state.linger.calls
        }
        // If the waiting appends already fill a command, propose it now instead of waiting for more to join it.
        proposeIfDue()
        // A single expected append needs no timer, because it is proposed as soon as it arrives.
        guard expected > 1 else { return }
        Task {
            try? await Task.sleep(for: .nanoseconds(nanoseconds), clock: .suspending)
            proposeIfDue()
        }
    }

    private func complete(_ calls: [SharedAppend], with outcome: Outcome) async {
        let target = calls[0].target
        switch outcome {
        case .success(let receipts):
            let shares = receipts.map { $0.split(byWriteCounts: calls.map(\.writes.count)) }
            for (index, call) in calls.enumerated() { call.complete(with: .success(shares.map { $0[index] })) }
        case .failure(let error) where calls.count > 1 && error.mayConcernOnlyOneCall:
            // Nothing was queued. Send each call alone, so that only the calls with bad writes fail.
            await withDiscardingTaskGroup { group in
                for call in calls { group.addTask { call.complete(with: await self.propose(call.writes, to: target)) } }
            }
        case .failure: for call in calls { call.complete(with: outcome) }
        }
    }

    private func propose(_ writes: [OutstandingWrite], to target: Target) async -> Outcome {
        do throws(HoldfastError) { return .success(try await send(writes, target)) } catch { return .failure(error) }
    }
}

extension SharedAppends.State {
    /// Removes and returns the waiting calls for one target that fit in a command, in their order.
    fileprivate mutating func takeGroup(for target: SharedAppends.Target) -> [SharedAppend] {
        var group: [SharedAppend] = []
        var rest: [SharedAppend] = []
        var (bytes, writes) = (0, 0)
        var isFull = false
        for call in waiting {
            let fits =
                group.isEmpty
                || bytes + call.bytes <= SharedAppends.bytesMax && writes + call.writes.count <= SharedAppends.writesMax
            if !isFull, call.target == target, fits {
                group.append(call)
                (bytes, writes) = (bytes + call.bytes, writes + call.writes.count)
            } else {
                isFull = isFull || call.target == target
                rest.append(call)
            }
        }
        waiting = rest
        return group
    }
}

/// One call of `append` that is waiting for the outcome of the command that carries its writes.
private final class SharedAppend: Sendable {
    let writes: [OutstandingWrite]
    let target: SharedAppends.Target
    let bytes: Int
    private let waiting = Lock<CheckedContinuation<SharedAppends.Outcome, Never>?>(nil)

    init(_ writes: [OutstandingWrite], _ target: SharedAppends.Target) {
        (self.writes, self.target) = (writes, target)
        bytes = writes.reduce(0) { $0 + $1.rawBytes }
    }

    func setContinuation(_ continuation: CheckedContinuation<SharedAppends.Outcome, Never>) {
        waiting.withLock { $0 = continuation }
    }

    /// Resumes the caller with its outcome; does nothing if the call was cancelled before.
    func complete(with outcome: SharedAppends.Outcome) {
        let caller = waiting.withLock { waiting in
            defer { waiting = nil }
            return waiting
        }
        caller?.resume(returning: outcome)
    }
}

extension HoldfastError {
    /// Whether a single append in a shared command can cause this error, so that the other appends may succeed alone.
    fileprivate var mayConcernOnlyOneCall: Bool {
        [.full, .tooLarge, .identityConflict, .identityBelowFloor].contains(code)
    }
}

extension AppendReceipt {
    /// Splits the receipt among the calls of a command; `counts` has the number of writes of each call.
    ///
    /// Only the last call gets the number of dropped entries and the events.
    fileprivate func split(byWriteCounts counts: [Int]) -> [AppendReceipt] {
        var shares: [AppendReceipt] = []
        var (start, position) = (0, positions.lowerBound)
        var rest = duplicates[...]
        for (index, count) in counts.enumerated() {
            let own = rest.prefix { $0 < start + count }
            rest = rest.dropFirst(own.count)
            let next = position + UInt64(count - own.count)
            let isLast = index == counts.count - 1
            shares.append(
                AppendReceipt(
                    region: region,
                    positions: position..<next,
                    duplicates: own.map { $0 - start },
                    dropped: isLast ? dropped : 0,
                    durability: durability,
                    events: isLast ? events : []
                )
            )
            (start, position) = (start + count, next)
        }
        return shares
    }
}
