private import Dispatch

/// A queue of its own, so that a timeout also fires while every thread of the cooperative pool is blocked.
private let timeouts = DispatchQueue(label: "holdfast.timeouts")

/// Returns the result of `body`, or cancels it and returns nil if it does not finish within the timeout.
///
/// The call does not wait for a cancelled `body` to end, because a disk or a name lookup cannot be interrupted.
package func withTimeout<Value: Sendable>(
    milliseconds: Int64,
    _ body: @escaping @Sendable () async -> Value?
) async -> Value? {
    let (results, result) = AsyncStream<Value?>.makeStream()
    let task = Task.onPreferredExecutor { _ = result.yield(await body()) }
    defer { task.cancel() }
    timeouts.asyncAfter(deadline: .now() + .milliseconds(Int(milliseconds))) { result.finish() }
    for await value in results { return value }
    return nil
}
