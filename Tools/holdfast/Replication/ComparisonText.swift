import HoldfastCore
import HoldfastTextFormats

// How the subcommands present the comparison of the databases.

extension StoreState {
    /// How a region's rows differ from those of others, and what to do about it; nil if they do not.
    func rowProblem(of region: RegionID, in store: String) -> (finding: String, action: String)? {
        comparison.diagnosis(of: region).map { diagnosis in
            (
                "Its rows \(printable(diagnosis)).",
                "Look at those rows to decide which database is right; a majority can be wrong too. Correct the others, "
                    + "or replace them with a copy, and run: holdfast replication verify \(shellQuoted(store))"
            )
        }
    }

    /// How long ago the comparison last finished a pass through all tables; nil if it never has.
    var lastPassAgeMilliseconds: Int64? { comparison.lastPass.map { max(0, now.milliseconds(since: $0.finished)) } }

    /// A sentence for each region and each table that the comparison leaves out.
    var comparisonNotes: [String] {
        queues.compactMap { queue in
            comparison.gap(of: queue.region).map { "\(queue.region): Its rows are not compared: \($0)." }
        } + comparison.skipped.map { printable("The table '\($0)' is not compared: \($1).") }.sorted()
    }
}

extension ComparisonReport {
    /// The fields that describe one region's rows.
    func fields(of region: RegionID) -> [Field] {
        let own = differences.filter { $0.region == region }.map {
            ["table": $0.table, "range": $0.range, "differsFrom": $0.others, "outvoted": $0.isOutvoted] as JSONFields
        }
        let tables = skipped.sorted { $0.key < $1.key }.map { ["table": $0.key, "reason": $0.value] as JSONFields }
        let gap = gap(of: region)
        return [
            Field("rows", !own.isEmpty ? "different" : gap == nil ? "equal" : "notCompared"),
            Field(json: "differences", own.json).inJSON(if: !own.isEmpty), Field(json: "reason", gap).unlessNull,
            Field(json: "skippedTables", tables.json).inJSON(if: !tables.isEmpty),
            Field(json: "lastPassAtMs", lastPass?.finished.milliseconds).unlessNull,
        ]
    }
}
