import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@Suite("The identities that a queue remembers", .throttled) struct SeenRangesTests {
    private typealias Number = SeenRanges.Number

    @Test("the identities in memory are those of the rows that the changes leave", arguments: 0..<50 as Range<UInt64>)
    func changes(seed: UInt64) {
        var random = SplitMix64(seed: seed)
        var seen = SeenRanges(floor: nil)
        var rows: [Number: UInt64] = [:]
        var accepted: Set<Number> = []
        for _ in 0..<200 {
            for _ in 0..<Int.random(in: 1...8, using: &random) {
                let incarnation = UInt64.random(in: 1...3, using: &random)
                let first = UInt64.random(in: 1...100, using: &random)
                let numbers = (first...(first + .random(in: 0...3, using: &random))).map {
                    Number(incarnation: incarnation, sequence: $0)
                }
                guard numbers.allSatisfy({ !seen.contains($0) && !seen.isForgotten($0) }) else { continue }
                seen.insert(incarnation: incarnation, first: first, last: numbers[numbers.count - 1].sequence)
                accepted.formUnion(numbers)
            }
            if Int.random(in: 0..<20, using: &random) == 0 { seen.trim(rangesMax: 20, incarnationsMax: 2) }
            for (number, last) in seen.changes {
                #expect(last != nil || rows[number] != nil, "a row is removed that never was")
                rows[number] = last
            }
            seen.markClean()
            var ranges: [Number: UInt64] = [:]
            seen.forEachRange { ranges[Number(incarnation: $0, sequence: $1)] = $2 }
            #expect(rows == ranges)
        }
        #expect(accepted.allSatisfy { seen.contains($0) || seen.isForgotten($0) })
        #expect(!seen.hasChanges && seen.changes.isEmpty)
    }
}
