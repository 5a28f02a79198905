import Foundation
package import ReplayStore

/// The code of the error that `body` throws; nil when it throws none.
package func code(_ body: () async throws -> some Any) async -> HoldfastError.Code? {
    do {
        _ = try await body()
        return nil
    } catch let error as HoldfastError {
        return error.code
    } catch {
        return nil
    }
}

/// A wait of a test that did not end.
package struct EndlessWait: Error, CustomStringConvertible {
    package let description: String
}

/// Repeats a check until it is true, and calls `step` after each one that is not.
///
/// The wait fails after ten minutes, or when the test is cancelled. Otherwise one broken test would hold up the whole run.
package func until(
    file: String = #fileID,
    line: Int = #line,
    _ isSo: () async throws -> Bool,
    step: () async throws -> Void = {}
) async throws {
    let end = ContinuousClock.now + .seconds(600)
    var checks = 0
    while try await !isSo() {
        guard !Task.isCancelled, ContinuousClock.now < end else {
            throw EndlessWait(description: "The condition at \(file):\(line) did not become true.")
        }
        try await step()
        // A wait for another thread or process would otherwise keep a processor busy.
        checks += 1
        if checks.isMultiple(of: 16) { try? await Task.sleep(for: .milliseconds(1)) } else { await Task.yield() }
    }
}

/// Runs blocking code on a thread of its own: a service in this process needs the threads that run tasks.
package func beside<Value: Sendable>(_ body: @escaping @Sendable () throws -> Value) async throws -> Value {
    // A thread does not inherit task-local values.
    let (isSmall, owner) = (TestJournal.isSmall, ProcessOwner.current)
    return try await withCheckedThrowingContinuation { waiting in
        Thread.detachNewThread {
            ProcessOwner.$current.withValue(owner) {
                waiting.resume(with: Result { try TestJournal.$isSmall.withValue(isSmall, operation: body) })
            }
        }
    }
}
