private import HoldfastPlatform
public import ReplayFormat
private import ReplayStore

// These overloads are disfavoured, so that a call whose closure throws nothing or only `HoldfastError` keeps that type.

extension AppliedLedger {
    /// Applies the new writes with a closure that may throw your own errors.
    ///
    /// The arguments, guarantees and costs are those of the overload whose closure throws ``HoldfastError``.
    ///
    /// - Throws: The error of `body`, in which case nothing was stored and the writes still count as new; or a
    ///   ``HoldfastError`` of the ledger.
    @_disfavoredOverload
    public func apply<Value: Sendable>(
        _ writes: [OutstandingWrite],
        epoch: UInt64? = nil,
        _ body: @escaping @Sendable ([OutstandingWrite], inout LedgerState) throws -> Value
    ) async throws -> Value {
        let box = ApplicationErrorBox()
        do {
            return try await apply(writes, epoch: epoch) { (new, state) throws(HoldfastError) in
                do { return try body(new, &state) } catch { throw box.record(error) }
            }
        } catch {
            throw box.recorded ?? error
        }
    }

    /// Reads the receiver's key-value state with a closure that may throw your own errors, and must not wait.
    ///
    /// - Throws: The error of `body`, or a ``HoldfastError`` of the ledger.
    @_disfavoredOverload
    public func read<Value: Sendable>(
        _ body: @escaping @Sendable (borrowing LedgerState) throws -> Value
    ) async throws -> Value {
        let box = ApplicationErrorBox()
        do {
            return try await read { (state) throws(HoldfastError) in
                do { return try body(state) } catch { throw box.record(error) }
            }
        } catch {
            throw box.recorded ?? error
        }
    }
}

extension LedgerState {
    /// Calls `body`, which may throw your own errors, with each key and value from `key` on, until it returns false.
    ///
    /// - Throws: The error of `body`, or a ``HoldfastError`` of the ledger.
    @_disfavoredOverload
    public func scan(from key: [UInt8] = [], _ body: (_ key: [UInt8], _ value: [UInt8]) throws -> Bool) throws {
        let box = ApplicationErrorBox()
        do {
            try scan(from: key) { (key, value) throws(HoldfastError) in
                do { return try body(key, value) } catch { throw box.record(error) }
            }
        } catch {
            throw box.recorded ?? error
        }
    }
}

/// Carries an application's error past the ledger's code, which throws only `HoldfastError`.
private final class ApplicationErrorBox: Sendable {
    private let stored = Lock<(any Error)?>(nil)

    var recorded: (any Error)? { stored.withLock { $0 } }

    /// Keeps `error`, and returns the error that aborts the transaction in its place.
    ///
    /// A `HoldfastError` passes through, so that the ledger can add its path and its advice.
    func record(_ error: any Error) -> HoldfastError {
        if let error = error as? HoldfastError { return error }
        stored.withLock { $0 = error }
        return HoldfastError(code: .cancelled, message: "The application's closure has thrown an error.")
    }
}
