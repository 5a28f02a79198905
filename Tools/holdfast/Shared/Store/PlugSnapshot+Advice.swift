import Glibc
import HoldfastCore
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTextFormats
import RaftApply

// The library's advice assumes a directory that can be repaired or changed, so a snapshot needs its own.

extension PlugSnapshot {
    /// Says why the running subcommand cannot use the file at `path`; nil if the usual message is right.
    static func refusal(of path: String) -> (message: String, next: String?)? {
        if let snapshot = newest(in: path) {
            let what = "'\(path)' is not a store, but contains the snapshot of a RaftPlug, '\(snapshot)'."
            guard subcommands.contains(where: { $0.split(separator: " ").first == HoldfastTool.subcommand?[...] })
            else {
                return ("\(what) These subcommands read that file: \(subcommands.text).", nil)
            }
            return ("\(what) Give that file.", Advice.typedCommand(replacing: [path: snapshot]))
        }
        guard let file = try? File(regular: path, O_RDONLY) else { return nil }
        if let snapshot = try? PlugSnapshot(recognising: path), snapshot.trailer != nil {
            let message =
                "'\(path)' is a snapshot file of a RaftPlug, but '\(HoldfastTool.subcommand ?? "")' needs a directory "
                + "here. Nothing was changed. These subcommands read a snapshot: \(subcommands.text). To change the "
                + "cluster, give the directory of a running member. Otherwise, copy the data into a new directory."
            return (message, snapshot.extraction)
        }
        if let directory = StoreLocation.directory(ofFile: path) {
            let message = "'\(path)' is only one file of a store. Give the store's directory, '\(directory)'."
            return (message, Advice.typedCommand(replacing: [path: directory]))
        }
        // `restore` recognises more kinds of files.
        if HoldfastTool.subcommand == "restore" { return nil }
        let advice =
            hasDataFile(file, at: 0)
            ? "If it is a store's data file, give a directory that has it under the name data.mdb."
            : "If it is compressed or an archive, unpack it. Otherwise check the path, and whether it is truncated."
        let message =
            "'\(path)' is not a directory, so it is not a store. Nor does it end with the trailer of a RaftPlug's "
            + "snapshot. \(advice)"
        return (message, nil)
    }

    /// The path of the snapshot with the highest index in a directory, or in one of its subdirectories.
    ///
    /// Many engines keep each snapshot in a directory of its own. Only the first few files are examined.
    private static func newest(in directory: String) -> String? {
        func entries(_ path: String) -> [String] {
            let prefix = path.hasSuffix("/") ? path : path + "/"
            return ((try? FileSystem.names(in: path)) ?? []).sorted().prefix(32).map { prefix + $0 }
        }
        let files = entries(directory).flatMap { FileSystem.isDirectory($0) ? entries($0) : [$0] }
        let found = files.prefix(128).compactMap { path -> (path: String, index: UInt64)? in
            guard let file = try? File(regular: path, O_RDONLY), let (trailer, _) = try? SnapshotFile.find(in: file)
            else { return nil }
            return (path, max(trailer.manifest.index, trailer.processedIndex ?? 0))
        }
        return found.max { $0.index < $1.index }?.path
    }

    /// A shell command that copies the store's data into a new directory.
    ///
    /// That is in the working directory, because the snapshot's may be read-only, and belongs to the Raft engine.
    private var extraction: String {
        "mkdir snapshot-data && tail -c +\(range.lowerBound + 1) < \(shellQuoted(path)) | head -c \(range.count) "
            + "> snapshot-data/\(DataFile.name)"
    }

    /// A shell command that copies the readable data of a damaged snapshot to a new store.
    var salvage: String { "\(extraction) && holdfast recover snapshot-data --to snapshot-recovered" }

    private static let remedy =
        "Use another copy, or a new snapshot of a healthy member. If there is none, salvage the readable data."

    /// A message of the library with the user's path, and without the advice at its end.
    private func cause(in message: String) -> String {
        let advice = message.firstRange(of: /\s(Nothing was changed\.|Stop, keep a copy|Keep a copy)/)
        return String(message[..<(advice?.lowerBound ?? message.endIndex)]).replacing(dataPath, with: path)
    }

    /// Rewrites an error of this snapshot's reader for the user; returns other errors unchanged.
    func explaining(_ error: HoldfastError) -> HoldfastError {
        guard error.path == Self.descriptors else { return error }
        var error = error
        error.path = path
        error.systemCall = error.systemCall?.replacing(dataPath, with: path)
        error.message =
            error.code == .damaged
            ? "\(cause(in: error.message)) \(Self.remedy)" : error.message.replacing(dataPath, with: path)
        return error
    }

    /// Checks the store's data at `level`, and its size and checksum at every level.
    func check(_ level: StoreCheck.Level) throws(HoldfastError) -> StoreCheck.Report {
        var report: StoreCheck.Report
        do throws(HoldfastError) {
            report = try StoreCheck.run(try openReader(), level)
        } catch {
            guard error.code == .damaged else { throw error }
            report = StoreCheck.unreadable(error)
        }
        do throws(HoldfastError) {
            try verify()
        } catch {
            guard error.code == .damaged else { throw error }
            report.findings.removeAll { $0.message == error.message }
            report.findings = StoreCheck.unreadable(error, code: "snapshot").findings + report.findings
        }
        for (index, finding) in report.findings.enumerated() {
            report.findings[index].message = cause(in: finding.message)
            report.findings[index].action =
                finding.severity == .error
                ? Self.remedy : "To see whether this still applies, check the directory of a running member."
        }
        return report
    }
}
