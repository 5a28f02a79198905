import CScheduler
import Foundation
import Holdfast
import RaftApply

/// A machine that runs a replica, or the local controller.
final class Member: @unchecked Sendable {
    /// One run of the member's program, from its start until it is killed.
    final class Process: @unchecked Sendable {
        let endpoint: Endpoint
        let directory: String
        /// Nil until the store is open.
        var controller: Controller?
        fileprivate var task: Task<Void, Never>?

        fileprivate init(_ host: Host, _ directory: String) {
            endpoint = Endpoint(host)
            self.directory = directory
        }
    }

    let number: Int
    let host: Host
    let clock = MachineClock()
    var diskFaults = DiskFaults() { didSet { disk_set_faults(Int32(number), diskFaults) } }
    private(set) var process: Process?
    /// When the member was killed; nil while it runs.
    private(set) var killedAt: Int64?
    /// Whether the member must stop, because its log has lost commands.
    var mustStop = false
    private var generation = 0
    /// The contents that the plug's only unsynced file had at the earlier power cuts.
    private var unsyncedVersions: [Data] = []

    init(_ number: Int) throws {
        self.number = number
        host = Host("n\(number)")
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        disk_mount(Int32(number), directory)
    }

    /// The directory with all files of the member.
    ///
    /// Each kill gives it another path.
    var directory: String { "\(report.directory)/\(host.name)-\(generation)" }
    var controller: Controller? { process?.controller }
    var isLeading: Bool { controller.map { $0.replica?.isLeading ?? true } ?? false }

    /// Starts the program, unless it is running.
    ///
    /// It must run until its task is cancelled.
    func start(_ program: @escaping @Sendable (Member, Process) async throws -> Void) {
        guard process == nil else { return }
        let process = Process(host, directory)
        self.process = process
        killedAt = nil
        process.task = Task {
            while !process.endpoint.isDead {
                do {
                    try await program(self, process)
                    if !process.endpoint.isDead { report.fail("\(host.name) has ended by itself.") }
                } catch let error as HoldfastError where error.code == .full && process.controller == nil {
                    // A supervisor starts a program again that has no space to open its store.
                    await pause(1000)
                } catch let error as HoldfastError where mustStop && [.logWentBack, .logConflict].contains(error.code) {
                    process.controller = nil
                    mustStop = false
                    return
                } catch {
                    if !process.endpoint.isDead { report.fail("\(host.name) has stopped by itself: \(error)") }
                }
            }
        }
    }

    /// Kills the process at this instant, and returns the task that removes what is left of it.
    ///
    /// The threads of the process cannot be ended. It therefore keeps its files and loses its network, and the member
    /// continues with a copy of the files.
    @discardableResult
    func kill(losingDisk: Bool = false, losingPower: Bool = false) throws -> Task<Void, Never> {
        let (old, oldDirectory) = (process, directory)
        old?.endpoint.isDead = true
        process = nil
        killedAt = killedAt ?? now
        generation += 1
        if losingDisk {
            try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        } else {
            try FileManager.default.copyItem(atPath: oldDirectory, toPath: directory)
        }
        // The disk's faults apply to the copy only once it is mounted, so they cannot hinder this.
        if losingPower { try damageUnsyncedFile() }
        disk_mount(Int32(number), directory)
        old?.task?.cancel()
        return Task {
            await old?.task?.value
            try? FileManager.default.removeItem(atPath: oldDirectory)
        }
    }

    /// Replaces the directory of a killed member with the copy at `path`.
    func restoreVolume(from path: String) throws {
        try FileManager.default.removeItem(atPath: directory)
        try FileManager.default.moveItem(atPath: path, toPath: directory)
    }

    /// A power cut can leave anything of a file that was not synced.
    private func damageUnsyncedFile() throws {
        let file = URL(fileURLWithPath: directory + "/state/UNSYNCED")
        guard let newest = try? Data(contentsOf: file) else { return }
        let (older, cut) = (unsyncedVersions.randomElement() ?? Data(), Int.random(in: 0...newest.count))
        unsyncedVersions.append(newest)
        let zeros = Data(count: newest.count - cut)
        let mixtures = [newest.prefix(cut) + older.dropFirst(cut), older.prefix(cut) + newest.dropFirst(cut)]
        try choose([older, newest.prefix(cut), newest.prefix(cut) + zeros] + mixtures).write(to: file)
    }
}

/// The calls that the clients make, on either kind of controller.
enum Controller {
    case local(RegionFailoverController)
    case replicated(ReplicatedController)

    var deployment: any DeploymentController {
        switch self {
        case .local(let controller): controller
        case .replicated(let controller): controller
        }
    }

    var target: any ControlTarget {
        switch self {
        case .local(let controller): LocalQueues(controller)
        case .replicated(let controller): controller.target
        }
    }

    var replica: Replica? { if case .replicated(let controller) = self { controller.replica } else { nil } }

    func append(_ writes: [OutstandingWrite], to regions: [RegionID], ifEpoch: UInt64? = nil) async throws
        -> [AppendReceipt]
    {
        let receipts =
            switch self {
            case .local(let controller): try await controller.append(writes, to: regions, ifEpoch: ifEpoch)
            case .replicated(let controller): try await controller.append(writes, to: regions, ifEpoch: ifEpoch)
            }
        if receipts.contains(where: { !$0.duplicates.isEmpty }) { report.count(.repeatedAppend) }
        return receipts
    }

    func append(new writes: [NewWrite], to regions: [RegionID]) async throws {
        switch self {
        case .local(let controller): try await controller.append(new: writes, to: regions)
        case .replicated(let controller): try await controller.append(new: writes, to: regions)
        }
    }

    func heartbeat(_ region: RegionID) async throws {
        switch self {
        case .local(let controller): _ = try await controller.heartbeat(region)
        case .replicated(let controller): try await controller.heartbeat(region)
        }
    }

    func setLimits(_ limits: QueueLimits, for region: RegionID) async throws {
        _ = try await target.perform(.setLimits(region, limits), adding: [])
    }

    /// The first entries of a queue, from a linearizable read.
    func head(of region: RegionID, entriesMax: Int) async throws -> [QueueEntry] {
        _ = try await target.linearizableMachine()
        return Array(try await target.readHead(region, from: nil, entriesMax: entriesMax, bytesMax: 1 << 20).entries)
    }
}
