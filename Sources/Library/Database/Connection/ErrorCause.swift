private import HoldfastPlatform

/// What an error of a statement or of the application's function says about its cause.
package enum ErrorCause: Sendable {
    /// The error follows from the write and the rows.
    case write
    /// Another session was in the way, or a timeout has expired.
    case contention
    /// The database lacks a resource, such as memory, disk space or its connection.
    case failure
    /// The database's files are damaged.
    case corruption

    /// Whether the same write may succeed later, or in another region.
    package var isTransient: Bool { self != .write }
}

extension ReplicatedDatabase.Backend {
    /// Classifies an error of the driver or of the application's function; the caller must roll back afterwards.
    ///
    /// ``isTransient`` decides between a retry and a rejection, except that corruption never rejects a request.
    package func cause(of error: any Error) async -> ErrorCause {
        let cause = error is CancellationError ? .contention : await driverCause(among: Self.errors(in: error))
        guard cause != .corruption, let verdict = isTransient(error), verdict != cause.isTransient else { return cause }
        return verdict ? .contention : .write
    }

    /// The error itself, and those that it wraps, which its description need not mention.
    private static func errors(in error: any Error) -> [any Error] {
        var (errors, level): ([any Error], [Any]) = ([], [error])
        // The depth is limited, because an error can reference an object graph with cycles.
        for _ in 0..<5 {
            errors += level.compactMap { $0 as? any Error }
            level = level.flatMap { Mirror(reflecting: $0).children.prefix(16).map(\.value) }
        }
        return errors
    }

    /// Classifies the first of these errors that comes from the driver; the application's own errors are final.
    private func driverCause(among errors: [any Error]) async -> ErrorCause {
        if let causeByCode { return errors.lazy.compactMap(causeByCode).first ?? .write }
        guard let format = await probeErrorFormat() else { return .failure }
        return errors.lazy.compactMap(format.cause(of:)).first ?? .write
    }

    /// Learns the format of the driver's errors from an example; nil if the task was cancelled.
    private func probeErrorFormat() async -> ErrorFormat? {
        if let known = errorFormat.withLock({ $0 }) { return known }
        do {
            _ = try await connection(ErrorFormat.failingStatement)
            return nil
        } catch {
            let format = ErrorFormat(example: error)
            // Any other error, such as that of a lost connection, is no basis for later ones.
            if format.isRecognised { errorFormat.withLock { $0 = format } }
            return error is CancellationError ? nil : format
        }
    }
}
