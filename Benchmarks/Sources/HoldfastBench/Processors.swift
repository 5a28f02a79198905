import Foundation
import Synchronization

/// The processors on which the tasks of a workload run.
enum Processors: Sendable {
    /// All of them, with nothing else to do.
    case free
    /// One, as in a container with a single processor.
    case one
    /// All of them, while busy tasks occupy every thread of Swift's pool but one.
    case busy

    /// The part of a workload's name that stands for this case.
    var name: String {
        switch self {
        case .free: ""
        case .one: "one-processor-"
        case .busy: "busy-"
        }
    }

    /// The part of a workload's description that stands for this case.
    var title: String {
        switch self {
        case .free: ""
        case .one: ", on one processor"
        case .busy: ", beside busy tasks that leave one thread free"
        }
    }

    /// Runs `body` and its child tasks on these processors.
    func run(_ body: () async throws -> Cost) async throws -> Cost {
        switch self {
        case .free: return try await body()
        case .one:
            guard System.confineToOneProcessor(true) else { throw BenchError("cannot set the processor affinity") }
            defer { _ = System.confineToOneProcessor(false) }
            // Swift's pool keeps the size that it had at the start, whereas one processor would give it one thread.
            return try await withTaskExecutorPreference(SerialTaskExecutor(), operation: body)
        case .busy:
            let work = BusyWork()
            defer { work.stop() }
            for _ in 1..<ProcessInfo.processInfo.activeProcessorCount { Task.detached { work.spin() } }
            return try await body()
        }
    }
}

/// A computation that never suspends, and so keeps its thread until it is stopped.
private final class BusyWork: Sendable {
    private let isStopped = Atomic(false)

    func spin() { while !isStopped.load(ordering: .relaxed) {} }

    func stop() { isStopped.store(true, ordering: .relaxed) }
}
