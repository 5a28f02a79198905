import Glibc

/// The library `faults.c`, which the test has preloaded into this process.
struct FaultLibrary: Sendable {
    /// The calls that can fail, as bits of `faults.c`.
    ///
    /// `other` is every call except for synchronous writes, which are those of meta pages.
    enum Calls: String, CaseIterable, Sendable {
        case write, sync, durable, other

        var bits: Int32 {
            switch self {
            case .write: 1
            case .sync: 2
            case .durable: 4
            case .other: 31 & ~4
            }
        }
    }

    /// What a failing call does.
    enum Manner: String, CaseIterable, Sendable {
        case notDone, done, half

        var number: Int32 { self == .notDone ? 0 : self == .done ? 1 : 2 }
    }

    private let armFunction: @convention(c) (Int32, Int, Int32, Int32, Int32) -> Void
    private let disarmFunction: @convention(c) () -> Int
    private let settleFunction: @convention(c) () -> Int

    /// Finds the library's functions; nil if the library is not loaded.
    init?() {
        guard let arm = unsafe dlsym(nil, "fault_arm"), let disarm = unsafe dlsym(nil, "fault_disarm"),
            let settle = unsafe dlsym(nil, "fault_settle")
        else { return nil }
        armFunction = unsafe unsafeBitCast(arm, to: (@convention(c) (Int32, Int, Int32, Int32, Int32) -> Void).self)
        disarmFunction = unsafe unsafeBitCast(disarm, to: (@convention(c) () -> Int).self)
        settleFunction = unsafe unsafeBitCast(settle, to: (@convention(c) () -> Int).self)
    }

    /// Begins to count the calls: the `first`-th fails with the error `number`, and with `lasts` all later ones too.
    func arm(_ calls: Calls, first: Int, number: Int32, _ manner: Manner, lasts: Bool) {
        armFunction(calls.bits, first, number, manner.number, lasts ? 1 : 0)
    }

    /// Ends the faults, and returns how many calls have failed.
    func disarm() -> Int { disarmFunction() }

    /// Removes the data that failed syncs did not bring to the disk; no process may have the file open.
    func settle() -> Int { settleFunction() }
}
