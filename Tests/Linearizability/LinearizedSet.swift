/// A bit set of the operations that the search has linearized, with a compact key for memoisation.
///
/// Operations that returned are numbered in the order of their invocation, so the set consists of a long run of ones
/// followed by a short window of mixed bits, whose width depends on the number of clients. The key contains only that
/// window and its offset. An operation that never returned could leave a permanent zero in the run of ones, so the bits
/// of such operations are stored separately, and are always part of the key.
struct LinearizedSet {
    /// The bits, 64 per word: first `openWords` words for operations that never returned, then those for the rest.
    private var words: [UInt64]
    private let openWords: Int
    /// The index of the first word that is not all ones, among the words for operations that returned.
    private var low: Int
    /// The index after the last word in which a bit is set.
    private var high: Int

    init(open: Int, closed: Int) {
        openWords = (open + 63) / 64
        words = Array(repeating: 0, count: openWords + (closed + 63) / 64)
        low = openWords
        high = openWords
    }

    /// Returns the bit index of an operation, given its number among the operations that never returned.
    func open(_ number: Int) -> Int { number }

    /// Returns the bit index of an operation, given its number among the operations that returned.
    func closed(_ number: Int) -> Int { openWords * 64 + number }

    func contains(_ place: Int) -> Bool { words[place / 64] & Self.bit(place) != 0 }

    mutating func insert(_ place: Int) {
        let word = place / 64
        words[word] |= Self.bit(place)
        guard word >= openWords else { return }
        high = max(high, word + 1)
        while low < words.count, words[low] == .max { low += 1 }
    }

    mutating func remove(_ place: Int) {
        let word = place / 64
        words[word] &= ~Self.bit(place)
        guard word >= openWords else { return }
        low = min(low, word)
        while high > openWords, words[high - 1] == 0 { high -= 1 }
    }

    /// A cache key that identifies this set, and omits the leading all-one and trailing all-zero words of returned
    /// operations.
    var key: [UInt64] {
        var key: [UInt64] = []
        key.reserveCapacity(1 + openWords + max(0, high - low))
        key.append(UInt64(low))
        key += words[..<openWords]
        if low < high { key += words[low..<high] }
        return key
    }

    private static func bit(_ place: Int) -> UInt64 { 1 << UInt64(place % 64) }
}
