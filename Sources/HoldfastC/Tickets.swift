internal import HoldfastCore
private import HoldfastPlatform

/// The proposals of all members whose outcome the host has yet to report.
///
/// A ticket is a number that is never reused, so the host may complete it late, twice or not at all.
enum Tickets {
    private struct Table {
        var last: UInt64 = 0
        var waiting: [UInt64: AsyncStream<HoldfastError?>.Continuation] = [:]
    }

    private static let table = Lock(Table())

    /// Passes a new ticket to `submit`, and waits for its outcome.
    ///
    /// The plug cancels the task when the entry arrives or is overdue, and when it is closed. That removes the ticket.
    static func wait(_ submit: (_ ticket: UInt64) -> Void) async throws {
        let (outcomes, continuation) = AsyncStream<HoldfastError?>.makeStream()
        let ticket = table.withLock { table in
            table.last += 1
            table.waiting[table.last] = continuation
            return table.last
        }
        defer { table.withLock { $0.waiting[ticket] = nil } }
        submit(ticket)
        for await failure in outcomes {
            if let failure { throw failure }
            return
        }
        throw CancellationError()
    }

    static func complete(_ ticket: UInt64, failure: HoldfastError?) {
        table.withLock { $0.waiting.removeValue(forKey: ticket) }?.yield(failure)
    }
}
