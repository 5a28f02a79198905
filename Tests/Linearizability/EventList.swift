/// The invocations and returns of operations, ordered by time.
///
/// It is a doubly linked list. An operation can be removed from it, and put back, in constant time (Wing and Gong 1993;
/// Lowe 2017).
///
/// Each event is identified by an array index, called its place. Operation `i` has the place `2i + 1` for its
/// invocation and `2i + 2` for its return. Place 0 is the sentinel that marks both ends of the list.
struct EventList {
    private var next: [Int]
    private var previous: [Int]
    private let returns: [Bool]

    /// Creates a list.
    ///
    /// At equal times, invocations come before returns: such calls are concurrent.
    ///
    /// - Parameters:
    ///   - invoked: The time of each operation's invocation.
    ///   - returned: The latest time of its return; nil for an operation that may not have happened, which has no
    ///     return in the list.
    init(invoked: [UInt64], returned: [UInt64?]) {
        returns = returned.map { $0 != nil }
        var events: [(time: UInt64, isReturn: Bool, place: Int)] = []
        for operation in invoked.indices {
            events.append((invoked[operation], false, Self.call(of: operation)))
            if let end = returned[operation] { events.append((end, true, Self.call(of: operation) + 1)) }
        }
        events.sort { ($0.time, $0.isReturn ? 1 : 0, $0.place) < ($1.time, $1.isReturn ? 1 : 0, $1.place) }
        next = Array(repeating: 0, count: 2 * invoked.count + 1)
        previous = next
        var last = 0
        for event in events {
            next[last] = event.place
            previous[event.place] = last
            last = event.place
        }
        previous[0] = last
    }

    /// The index of the earliest event in the list; 0 if the list is empty.
    var first: Int { next[0] }

    /// Returns the index of the event that follows the one at index `place`; 0 after the last event.
    func after(_ place: Int) -> Int { next[place] }

    /// Returns the index of the event for an operation's invocation.
    static func call(of operation: Int) -> Int { 2 * operation + 1 }

    /// Returns the operation whose invocation has the event index `place`; nil for a return or the end of the list.
    static func invocation(at place: Int) -> Int? { place % 2 == 1 ? place / 2 : nil }

    /// Unlinks an operation's invocation and return from the list.
    mutating func lift(_ operation: Int) {
        let call = Self.call(of: operation)
        unlink(call)
        if returns[operation] { unlink(call + 1) }
    }

    /// Links an operation's events back into the list; it must be the operation that was removed most recently.
    mutating func unlift(_ operation: Int) {
        let call = Self.call(of: operation)
        if returns[operation] { link(call + 1) }
        link(call)
    }

    private mutating func unlink(_ place: Int) {
        next[previous[place]] = next[place]
        previous[next[place]] = previous[place]
    }

    private mutating func link(_ place: Int) {
        next[previous[place]] = place
        previous[next[place]] = place
    }
}
