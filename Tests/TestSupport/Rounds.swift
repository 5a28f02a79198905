private import Platform

/// How much of a seeded or combinatorial test runs: a sample by default, and all of it with `HOLDFAST_THOROUGH=1`.
public enum Rounds {
    private static let isThorough = System.variable("HOLDFAST_THOROUGH") == "1"

    /// A number of rounds, or the size of a workload.
    public static func count(_ quick: Int, thorough: Int) -> Int { isThorough ? thorough : quick }

    /// The seeds from 0.
    public static func seeds(_ quick: Int, thorough: Int) -> Range<UInt64> {
        0..<UInt64(count(quick, thorough: thorough))
    }

    /// Every `step`th element from `offset` on; all elements in a thorough run.
    public static func sample<Element>(_ all: some Sequence<Element>, step: Int, offset: Int = 0) -> [Element] {
        all.enumerated().filter { isThorough || $0.offset % step == offset % step }.map(\.element)
    }

    /// The fewest pairs that use every element of both lists; all combinations in a thorough run.
    public static func pairs<First, Second>(_ first: [First], _ second: [Second]) -> [(First, Second)] {
        guard !isThorough else { return first.flatMap { one in second.map { (one, $0) } } }
        return (0..<max(first.count, second.count)).map { (first[$0 % first.count], second[$0 % second.count]) }
    }
}
