import HoldfastCore
import HoldfastStoreTools

/// The differences between two stores, summed up by region and kind.
struct DiffSummary {
    private struct Sum {
        var region: RegionID
        var kind: StoreDiff.Kind
        var side: StoreDiff.Side
        var other: StoreDiff.Other?
        var writes: UInt64 = 0
        var ranges = 0
    }

    private var sums: [Sum] = []
    private var states: [StoreDiff.State] = []

    var isEmpty: Bool { sums.isEmpty && states.isEmpty }

    mutating func add(_ item: StoreDiff.Item, of region: RegionID) {
        let known = sums.lastIndex {
            ($0.region, $0.kind, $0.side, $0.other) == (region, item.kind, item.side, item.other)
        }
        if known == nil { sums.append(Sum(region: region, kind: item.kind, side: item.side, other: item.other)) }
        sums[known ?? sums.count - 1].writes &+= item.range.map { $0.countLessOne &+ 1 } ?? 0
        sums[known ?? sums.count - 1].ranges += 1
    }

    mutating func add(_ state: StoreDiff.State) { states.append(state) }

    /// The summary as one sentence for each kind of difference, wrapped to the terminal's width.
    var lines: [String] {
        let others = states.map { "\($0.region?.rawValue ?? "The deployment"): the state differs in \($0.names.text)." }
        return (sums.map { "\($0.region): \(sentence($0))." } + others).flatMap {
            wrapped($0, to: Output.terminalColumns)
        }
    }

    var rows: [[Field]] {
        func row(_ region: RegionID?, _ sum: Sum?, _ names: [String]?) -> [Field] {
            [
                Field("region", region), Field("in", sum.flatMap { $0.kind == .content ? nil : $0.side.name }),
                Field("what", sum?.kind.rawValue ?? "state"), Field("other", sum?.other?.rawValue),
                Field("writes", sum?.writes), Field("ranges", sum?.ranges), Field("differs", names),
            ].map(\.unlessNull)
        }
        return sums.map { row($0.region, $0, nil) } + states.map { row($0.region, nil, $0.names) }
    }

    private func sentence(_ sum: Sum) -> String {
        let (here, there) = (sum.side.name, sum.side == .first ? "b" : "a")
        let queued = "\(counted(sum.writes, "write is", "writes are")) queued"
        return switch (sum.kind, sum.other) {
        case (.region, _): "only \(here) has this region"
        case (.content, _): "\(queued) in both, with different content"
        case (.left, _): "\(counted(sum.writes, "write")) left the queue in \(here), and never reached \(there)"
        case (.queued, .left): "\(queued) only in \(here), and left the queue in \(there)"
        case (.queued, .forgotten): "\(queued) only in \(here), and older than the identities that \(there) remembers"
        case (.queued, _): "\(queued) only in \(here), and never reached \(there)"
        }
    }
}

extension StoreDiff.Side {
    var name: String { self == .first ? "a" : "b" }
}
