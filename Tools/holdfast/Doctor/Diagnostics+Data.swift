import HoldfastCore
import HoldfastStoreTools

extension Diagnostics {
    /// Verifies every checksum and counter, in a snapshot if the store is in use.
    mutating func checkData(_ reader: StoreReader) {
        let report: StoreCheck.Report
        do throws(HoldfastError) {
            report =
                try holder == nil ? StoreCheck.run(reader, .full) : StoreCheck.run(store, level: .full, isInUse: true)
        } catch {
            // A snapshot needs write access to lock.mdb, which the other checks do not.
            let message = "The data could not be verified. \(Failure(error).message)"
            return addFinding(.warn, check: "data", message: message)
        }
        guard let damage = report.findings.first(where: { $0.severity == .error }) else {
            let entries = counted(report.entries, "entry", "entries")
            return addFinding(.ok, check: "data", message: "The checksums and counters of \(entries) are right.")
        }
        addFinding(
            .fail,
            check: "data",
            message: Advice.insertingPath(store, damage.message),
            action: "For all findings and their remedies, run: holdfast check \(shellQuoted(store))",
            status: .damaged
        )
    }
}
