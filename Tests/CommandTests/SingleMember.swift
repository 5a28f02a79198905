import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RaftApply
import TestSupport

/// The plug of a cluster with one member, which commits each entry at once, and serves the control socket.
final class SingleMember: Sendable {
    let plug: RaftPlug
    private let directory: TemporaryDirectory
    private let lastIndex = Lock<UInt64>(0)

    var store: ToolStore { ToolStore(directory.appending("state"), in: directory) }

    private init() async throws {
        directory = try TemporaryDirectory()
        let machine = try await FailoverStateMachine.open(at: directory.appending("state"), cluster: [1])
        var options = ReplicaOptions(name: "n7")
        options.logger = .silent
        plug = RaftPlug(machine, options: options)
    }

    /// Runs `body` while a new member is running.
    static func run(_ body: (SingleMember) async throws -> Void) async throws {
        let member = try await SingleMember()
        member.plug.connect { [weak member] entry in member?.commit { member?.plug.apply(entry, at: $0) } }
        let server = Task { await ReplicatedController(member.plug).listen() }
        var failure: (any Error)?
        do {
            try await poll { FileSystem.isSocket(member.store.path + "/" + DataFile.socketName) }
            try await body(member)
        } catch {
            failure = error
        }
        server.cancel()
        await server.value
        await member.plug.close()
        if let failure { throw failure }
    }

    func configure() async throws {
        try await ReplicatedController(plug).configure(FailoverConfiguration(local: "us", regions: ["us", "eu"]))
    }

    /// Commits an entry of the application that queues one write, and returns its index.
    @discardableResult
    func put(_ key: String, to region: RegionID) throws -> UInt64 {
        let now = Timestamp(milliseconds: System.wallMilliseconds)
        return try commit { try plug.apply(appending: [.put(key, "v")], to: [region], at: $0, time: now) }
    }

    /// Passes an entry of the application to the plug, which stops it.
    func commitForeignEntry() { commit { plug.apply("set colour blue".utf8, at: $0) } }

    /// Runs the tool on another thread, because the member needs the cooperative pool to respond to it.
    @discardableResult
    func tool(_ subcommand: String, _ arguments: String...) async throws -> Tool.Outcome {
        try await Tool.runBeside([subcommand, store.path] + arguments)
    }

    @discardableResult
    private func commit(_ apply: (UInt64) throws -> Void) rethrows -> UInt64 {
        try lastIndex.withLock { index in
            index += 1
            try apply(index)
            return index
        }
    }
}
