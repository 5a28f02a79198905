#if Etcd
internal import HoldfastPlatform

/// A channel from one task to another, which buffers one element and applies backpressure.
///
/// If the buffer is full, a new element is merged into the buffered one where possible. Otherwise the sender is
/// suspended, so that unread entries stay in etcd instead of accumulating in memory.
final class Handoff<Element: Sendable>: Sendable {
    /// Merges a later element into an earlier one; nil if they must stay separate.
    typealias Join = @Sendable (_ earlier: Element, _ later: Element) -> Element?

    private struct State {
        var ahead: Element?
        var giver: CheckedContinuation<Void, any Error>?
        var taker: CheckedContinuation<Element?, any Error>?
        var end: Result<Void, any Error>?
    }

    private enum Step {
        case done(CheckedContinuation<Element?, any Error>?)
        case wait
        case ended
    }

    private let state = Lock(State())
    private let join: Join

    init(joining join: @escaping Join = { _, _ in nil }) { self.join = join }

    /// Whether an element is buffered.
    var isFull: Bool { state.withLock { $0.ahead != nil } }

    /// Sends an element, and returns once it has been received, buffered or merged into the buffered element.
    ///
    /// - Throws: `CancellationError` when the task is cancelled; the element will not be taken.
    func send(_ element: Element) async throws {
        while true {
            let step = state.withLock { state -> Step in
                if Task.isCancelled || state.end != nil { return .ended }
                if let taker = state.taker {
                    state.taker = nil
                    return .done(taker)
                }
                guard let ahead = state.ahead else {
                    state.ahead = element
                    return .done(nil)
                }
                guard let joined = join(ahead, element) else { return .wait }
                state.ahead = joined
                return .done(nil)
            }
            switch step {
            case .done(let taker):
                taker?.resume(returning: element)
                return
            case .wait: try await waitForRoom()
            case .ended: throw CancellationError()
            }
        }
    }

    /// Waits until the buffer is empty.
    private func waitForRoom() async throws {
        try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { (giver: CheckedContinuation<Void, any Error>) in
                let outcome = state.withLock { state -> Result<Void, any Error>? in
                    if Task.isCancelled || state.end != nil { return .failure(CancellationError()) }
                    guard state.ahead != nil else { return .success(()) }
                    precondition(state.giver == nil, "two tasks send to one channel")
                    state.giver = giver
                    return nil
                }
                if let outcome { giver.resume(with: outcome) }
            }
        } onCancel: {
            let giver = state.withLock { state in
                defer { state.giver = nil }
                return state.giver
            }
            giver?.resume(throwing: CancellationError())
        }
    }

    /// Ends the sequence: after the buffered element, ``receive()`` returns nil or throws the error.
    func finish(_ end: Result<Void, any Error> = .success(())) {
        let (giver, taker) = state.withLock { state in
            if state.end == nil { state.end = end }
            defer { (state.giver, state.taker) = (nil, nil) }
            return (state.giver, state.taker)
        }
        giver?.resume(throwing: CancellationError())
        taker?.resume(with: end.map { nil })
    }

    /// Takes the next element; nil after the last.
    func receive() async throws -> Element? {
        try await withTaskCancellationHandler {
            try await withCheckedThrowingContinuation { (taker: CheckedContinuation<Element?, any Error>) in
                let (giver, outcome) = state.withLock {
                    state -> (CheckedContinuation<Void, any Error>?, Result<Element?, any Error>?) in
                    if let ahead = state.ahead {
                        defer { (state.ahead, state.giver) = (nil, nil) }
                        return (state.giver, .success(ahead))
                    }
                    if let end = state.end { return (nil, end.map { nil }) }
                    if Task.isCancelled { return (nil, .failure(CancellationError())) }
                    precondition(state.taker == nil, "two tasks receive from one channel")
                    state.taker = taker
                    return (nil, nil)
                }
                giver?.resume()
                if let outcome { taker.resume(with: outcome) }
            }
        } onCancel: {
            let taker = state.withLock { state in
                defer { state.taker = nil }
                return state.taker
            }
            taker?.resume(throwing: CancellationError())
        }
    }
}
#endif
