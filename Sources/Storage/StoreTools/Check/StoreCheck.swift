private import HoldfastPages
private import HoldfastPlatform
package import RegionFailover
internal import ReplayFormat
package import ReplayStore

/// Finds damaged data, and rows that contradict each other.
package enum StoreCheck {
    /// How much to check.
    package enum Level: String, Sendable, CaseIterable {
        /// Checks the rows of the regions, the controller and the table `lost`, and both ends of each queue.
        case quick
        /// Verifies every checksum, position, counter, lost range and digest chain.
        case full
        /// Runs the ``full`` check, and also verifies every page of the file: the B-trees must be complete and ordered,
        /// and no page may be used twice.
        case deep
    }

    /// How serious a finding is.
    package enum Severity: String, Sendable {
        /// Data is damaged or inconsistent.
        case error
        /// The data is intact, but needs attention.
        case warning
    }

    /// One problem that a check has found in a store.
    package struct Finding: Sendable, Hashable {
        /// A short, stable identifier of the problem, for scripts.
        package var code: String
        package var severity: Severity
        package var region: RegionID?
        /// The first queue position that the problem affects; nil if it concerns no particular entries.
        package var first: UInt64?
        package var last: UInt64?
        /// The table with the problem.
        package var table: String
        /// The page of the file with the problem.
        package var page: UInt64?
        package var message: String
        /// What to do about the problem.
        package var action: String
    }

    /// The result of a check.
    package struct Report: Sendable, Hashable {
        package var findings: [Finding] = []
        package var regions = 0
        package var blocks = 0
        package var entries: UInt64 = 0

        /// Whether the check found no errors; warnings do not count.
        package var isClean: Bool { !findings.contains { $0.severity == .error } }
    }

    /// Checks the store at `path`, as of its last commit.
    ///
    /// At ``Level/quick``, another process may write to the store. So it may at ``Level/full`` with `isInUse`, which pins
    /// one commit.
    ///
    /// - Throws: ``HoldfastError`` if nothing can be checked: no store, no permission, or a newer format. Damage is a
    ///   finding, not an error.
    package static func run(_ path: String, level: Level, isInUse: Bool = false) throws(HoldfastError) -> Report {
        do throws(HoldfastError) {
            let pins = isInUse && level == .full
            var report = try run(try StoreReader.open(path, by: pins ? .transaction : .pages), level)
            if level != .quick, !pins { try addOpeningErrors(path, to: &report) }
            return report
        } catch {
            guard error.code == .damaged else { throw error }
            var report = unreadable(error)
            if level == .deep { report.findings += try PageFindings.checkPages(path + "/" + DataFile.name) }
            return report
        }
    }

    /// Checks the store that `reader` has open.
    package static func run(_ reader: StoreReader, _ level: Level) throws(HoldfastError) -> Report {
        var report: Report
        do throws(HoldfastError) {
            report = try reader.withSnapshot { (view) throws(HoldfastError) in
                var checker = Checker(level: level, codec: reader.codec)
                try checker.check(view)
                return checker.report
            }
        } catch {
            guard error.code == .damaged else { throw error }
            report = unreadable(error)
        }
        if level == .deep {
            let rows = try? reader.withSnapshot { (view) throws(HoldfastError) in try view.regionRows() }
            let queues = Dictionary((rows ?? []).map { ($0.1.number, $0.0) }) { first, _ in first }
            report.findings += try PageFindings.checkPages(reader.path + "/" + reader.file, queues)
        }
        return report
    }

    /// Adds the errors that would make a writer reject the store before it opens the LMDB environment.
    ///
    /// If the report already has errors, the data file is not checked again.
    private static func addOpeningErrors(_ path: String, to report: inout Report) throws(HoldfastError) {
        var refusals: [HoldfastError] = []
        let data = path + "/" + DataFile.name
        if FileSystem.isLink(data) { refusals.append(.symbolicLink(data)) }
        for name in ["lock.mdb", "LOCK", DataFile.reserveName] where FileSystem.isLink(path + "/" + name) {
            refusals.append(.symbolicLink(beside: path + "/" + name))
        }
        if report.isClean {
            do throws(HoldfastError) {
                try DataFile.verify(data, .trees)
            } catch {
                guard error.code == .damaged else { throw error }
                refusals.append(error)
            }
        }
        report.findings += refusals.map { refusal in
            let action = "Until this is fixed, the store can be read, but not changed."
            return Finding(code: "refused", severity: .error, table: "", message: refusal.message, action: action)
        }
    }

    /// The report for damage that concerns the whole file.
    package static func unreadable(_ error: HoldfastError, code: String = "unreadable") -> Report {
        let action = "Keep a copy of the directory before you change anything."
        let finding = Finding(code: code, severity: .error, table: "", message: error.message, action: action)
        return Report(findings: [finding])
    }
}
