import CScheduler
import Foundation
import Logging

/// A path of the product that only some runs take.
///
/// A long run must reach each of them.
enum RarePath: String, CaseIterable {
    case abortedClosing, automaticFailover, completedSwitchover, readmission
    case changeOfLeader, memberGaveWay, waitForSpace, installedSnapshot, trimmedLog, compaction
    case repeatedBatch, repeatedAppend, fullQueue, expiredWrites
    case namedPrimary, lateAcknowledgement
    case silentRegion, returnBeforeDeadline, noSuccessor
    case addedRegion, markedRegion, retriedDeadLetters, noCompleteSuccessor, waitForBacklog, restoredRegion
    case refusedRetry, heldBackWrite, drainedFullDisk
    case refusedChange, comparedMap, resynchronisedMap, jumpOfSequences, twinDelivery
}

let report = Report()

/// The output of a run: its events, the counts of its faults and rare paths, and its result.
final class Report: @unchecked Sendable {
    /// The directory with all files of the run.
    private(set) var directory = ""
    private var isVerbose = false
    private var events: [String] = []
    private var counts = Dictionary(
        uniqueKeysWithValues: (Fault.allCases.map(\.rawValue) + RarePath.allCases.map(\.rawValue)).map { ($0, 0) }
    )

    func begin(isVerbose: Bool) throws {
        self.isVerbose = isVerbose
        let parent = disk_has_room("/dev/shm") ? "/dev/shm" : NSTemporaryDirectory()
        // The disks recognise their files by the kernel's paths, which have no symbolic links.
        let resolved = URL(fileURLWithPath: parent).resolvingSymlinksInPath().path
        var name = Array("\(resolved)/holdfast-simulation-XXXXXX".utf8CString)
        guard let path = mkdtemp(&name) else {
            throw CocoaError(.fileWriteUnknown, userInfo: [NSFilePathErrorKey: parent])
        }
        directory = String(cString: path)
        setenv("TMPDIR", directory, 1)
    }

    func count(_ path: RarePath) { counts[path.rawValue, default: 0] += 1 }
    func count(_ fault: Fault) { counts[fault.rawValue, default: 0] += 1 }

    /// Records an event of the scenario; a failure prints the last ones.
    func note(_ event: String) {
        events.append(Self.stamped(event))
        trace(event)
    }

    func trace(_ event: @autoclosure () -> String) {
        if isVerbose { print(Self.stamped(event()).replacing(directory, with: "")) }
    }

    /// A logger for a process, which also counts the rare paths that the library logs.
    func logger(for endpoint: Endpoint) -> Logger {
        Logger(label: endpoint.host.name) { _ in Handler(endpoint: endpoint) }
    }

    func pass() -> Never { finish("Passed.", status: 0) }

    func fail(_ violation: String) -> Never {
        if !isVerbose { for event in events.prefix(1) + events.dropFirst().suffix(12) { print(event) } }
        let command = (["Tests/Simulation/run"] + CommandLine.arguments.dropFirst()).joined(separator: " ")
        finish("Failed at \(Self.stamped(violation))\n\(command)", status: 1)
    }

    private func finish(_ result: String, status: Int32) -> Never {
        print("counts:", counts.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" }.joined(separator: " "))
        print("seconds: \(now / 1000)\ntrace: \(String(scheduler_trace(), radix: 16))\n\(result)")
        fflush(nil)
        try? FileManager.default.removeItem(atPath: directory)
        _exit(status)
    }

    private static func stamped(_ event: String) -> String { "\(Double(now) / 1000) s: \(event)" }

    private struct Handler: LogHandler {
        private static let paths: [String: RarePath] = [
            "The store was compacted": .compaction,
            "This replica does not lead any more": .changeOfLeader,
            "The replica leaves its work to the others": .memberGaveWay,
            "The disk is full. The replica waits, and continues by itself when there is space": .waitForSpace,
        ]

        let endpoint: Endpoint
        var metadata: Logger.Metadata = [:]
        var logLevel = report.isVerbose ? Logger.Level.debug : .info

        subscript(metadataKey key: String) -> Logger.Metadata.Value? {
            get { metadata[key] }
            set { metadata[key] = newValue }
        }

        func log(event: LogEvent) {
            guard !endpoint.isDead else { return }
            if let path = Self.paths[event.message.description] { report.count(path) }
            report.trace("  \(endpoint.host.name): \(event.message) \(event.metadata ?? [:])")
        }
    }
}
