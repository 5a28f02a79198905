private import HoldfastPlatform

/// How much of a seeded or combinatorial test runs: a sample by default, and all of it with `HOLDFAST_THOROUGH=1`.
///
/// `HOLDFAST_SEED` selects the sample. CI derives it from the commit, so that all cases run over time.
/// `HOLDFAST_LARGE_SAMPLE=1` makes the samples two to four times as large.
public enum Rounds {
    private static let isThorough = System.variable("HOLDFAST_THOROUGH") == "1"
    private static let isLarge = System.variable("HOLDFAST_LARGE_SAMPLE") == "1"
    private static let runSeed = setting("HOLDFAST_SEED") ?? 0

    /// The value of `HOLDFAST_ROUNDS`; nil if it is not set.
    ///
    /// Each suite counts something else with it, such as kills or images, so set it only for a run of one suite.
    public static let requested = setting("HOLDFAST_ROUNDS")

    /// A number from the environment; nil if the variable is not set.
    public static func setting(_ variable: String) -> Int? {
        guard let text = System.variable(variable) else { return nil }
        guard let number = UInt32(text) else { fatalError("\(variable) must be from 0 to \(UInt32.max): '\(text)'") }
        return Int(number)
    }

    /// A number of rounds, or the size of a workload.
    public static func count(_ quick: Int, thorough: Int) -> Int { isThorough ? thorough : quick }

    /// The value of an environment variable from `Tests/long-runs.txt`, or `quick` if it is not set.
    public static func count(_ quick: Int, variable: String) -> Int { setting(variable) ?? quick }

    /// A count or a stride: `large` in a large sample and in a thorough run, and `plain` otherwise.
    public static func count(_ plain: Int, large: Int) -> Int { isLarge || isThorough ? large : plain }

    /// A seed that varies with the seed of the run, for a test that must pass with any seed.
    public static func seed(_ base: UInt64) -> UInt64 { base + UInt64(runSeed) }

    /// Seeds from `0..<thorough`.
    ///
    /// A thorough run gets all of them, a large sample gets `large` of them, and a plain run gets a quarter as many.
    public static func seeds(_ large: Int, thorough: Int) -> [UInt64] {
        let size = count(isLarge ? large : (large + 3) / 4, thorough: thorough)
        return (0..<size).map { UInt64((runSeed * size + $0) % thorough) }
    }

    /// Every `step`th element in a large sample, and otherwise half as many; all elements in a thorough run.
    ///
    /// `offset` shifts the first element, so that several callers can cover different parts of one list.
    public static func sample<Element>(_ all: some Sequence<Element>, step: Int, offset: Int = 0) -> [Element] {
        every(isLarge ? step : 2 * step, of: Array(all), offset: offset)
    }

    /// A quarter of the cases of a slow table; all of them in a large sample and in a thorough run.
    public static func quarter<Element>(_ all: some Sequence<Element>) -> [Element] {
        every(isLarge ? 1 : 4, of: Array(all), offset: 0)
    }

    private static func every<Element>(_ step: Int, of all: [Element], offset: Int) -> [Element] {
        guard !isThorough, !all.isEmpty else { return all }
        return stride(from: (offset + runSeed) % min(step, all.count), to: all.count, by: step).map { all[$0] }
    }

    /// The fewest pairs that use every element of both lists; all combinations in a thorough run.
    public static func pairs<First, Second>(_ first: [First], _ second: [Second]) -> [(First, Second)] {
        guard !isThorough else { return first.flatMap { one in second.map { (one, $0) } } }
        return (0..<max(first.count, second.count)).map { index in
            (first[index % first.count], second[(index + runSeed) % second.count])
        }
    }
}
