import Foundation
import Holdfast
import RaftApply

/// A Raft library as its application sees it.
///
/// The log is always correct, and needs a majority of the members.
final class RaftEngine: @unchecked Sendable {
    enum Entry {
        case engine
        case plug([UInt8])
        case application(KeyValueStore.Change)
    }

    /// A running member.
    private final class Node: @unchecked Sendable {
        let number: Int
        let plug: RaftPlug
        let endpoint: Endpoint
        let directory: String
        let commits = AsyncStream<Void>.makeStream(bufferingPolicy: .bufferingNewest(1))
        var delivered: UInt64 = 0
        var isWritingSnapshot = false
        /// A deposed leader believes until this time that it still leads.
        var leadsUntil: Int64 = 0

        init(number: Int, plug: RaftPlug, endpoint: Endpoint, directory: String) {
            self.number = number
            self.plug = plug
            self.endpoint = endpoint
            self.directory = directory
        }

        func snapshotPath(_ index: UInt64) -> String { "\(directory)/snapshot-\(index)" }
    }

    let endpoint = Endpoint(Host("engine"))
    private let voters: Int
    private let setup: Setup
    private let snapshotEveryEntries: UInt64
    /// The entries after `trimmed`.
    private(set) var entries: [Entry] = []
    private var trimmed: UInt64 = 0
    private var nodes: [Node] = []
    /// The index of each member's snapshot, which survives a restart.
    private var snapshots: [Int: UInt64] = [:]
    /// The snapshot that an operator has last restored, which stands for the entries through its index.
    private var restored: (index: UInt64, path: String)?
    /// Whether a plug has opened a session since the application's last entry.
    private(set) var hasNewSession = false
    private var leader: Node?
    private var electionEnd: Int64 = 0

    private var last: UInt64 { trimmed + UInt64(entries.count) }

    init(voters: Int, _ setup: Setup, snapshotEveryEntries: UInt64) {
        self.voters = voters
        self.setup = setup
        self.snapshotEveryEntries = snapshotEveryEntries
    }

    // MARK: Members

    /// Starts a member, which runs until its endpoint is dead.
    ///
    /// `directory` has its snapshot.
    func start(_ number: Int, _ plug: RaftPlug, at endpoint: Endpoint, in directory: String) throws(HoldfastError) {
        let node = Node(number: number, plug: plug, endpoint: endpoint, directory: directory)
        if let index = snapshots[number] {
            try plug.restore(from: node.snapshotPath(index))
            node.delivered = index
        }
        // Some engines ask the state machine where to resume.
        if Bool.random() { node.delivered = max(node.delivered, plug.durableIndex) }
        let isLeading: @Sendable () -> Bool = { [self] in leader === node || now < node.leadsUntil }
        let readIndex: @Sendable () async throws -> UInt64 = { [self] in
            try await network.call(from: endpoint, to: self.endpoint, timeoutMilliseconds: 3000) { [self] in
                try checkLeader()
                return last
            }
        }
        plug.connect(
            isLeading: [.plugWithIsLeading, .plugWithBoth].contains(setup) ? isLeading : nil,
            readIndex: [.plugWithReadIndex, .plugWithBoth].contains(setup) ? readIndex : nil
        ) { [self] entry in
            try checkLeader()
            network.send(from: endpoint, to: self.endpoint.host) { [self] in if leader != nil { append(.plug(entry)) } }
        }
        nodes.append(node)
        if nodes.count == 1 { Task { while !nodes.isEmpty, await pause(200) { tick() } } }
        Task { for await _ in node.commits.stream { await deliver(to: node) } }
    }

    var randomMember: (plug: RaftPlug, endpoint: Endpoint)? { nodes.randomElement().map { ($0.plug, $0.endpoint) } }

    /// Forgets the snapshot of a member that has lost its disk.
    func wipe(_ number: Int) { snapshots[number] = nil }

    // MARK: Elections

    func holdElection(milliseconds: Int64) {
        leader?.leadsUntil = now + .random(in: 0...2000)
        leader = nil
        electionEnd = now + milliseconds
    }

    private func checkLeader() throws {
        guard leader != nil else { throw HoldfastError(code: .logUnavailable, message: "no leader") }
    }

    private func tick() {
        for node in nodes where node.endpoint.isDead { node.commits.continuation.finish() }
        nodes.removeAll { $0.endpoint.isDead }
        let connected = nodes.filter { $0.endpoint.host.isConnected(to: endpoint.host) }
        let hasMajority = 2 * connected.count > voters
        if let leader, !hasMajority || !connected.contains(where: { $0 === leader }) {
            holdElection(milliseconds: .random(in: 1000...2000))
        }
        if leader == nil, hasMajority, now >= electionEnd {
            leader = choose(connected)
            append(.engine)
        }
        for node in nodes where node.delivered < last { node.commits.continuation.yield() }
    }

    // MARK: Entries

    /// Commits an entry of the application; returns false if there is no leader.
    func commit(_ change: KeyValueStore.Change) -> Bool {
        if leader != nil { append(.application(change)) }
        return leader != nil
    }

    private func append(_ entry: Entry) {
        switch entry {
        case .engine: break
        case .plug(let bytes):
            if (try? CommandEnvelope(decoding: bytes))?.kind == CommandEnvelope.openSession { hasNewSession = true }
        case .application: hasNewSession = false
        }
        entries.append(entry)
        for node in nodes { node.commits.continuation.yield() }
    }

    private func deliver(to node: Node) async {
        await pause(0...4)
        let host = node.endpoint.host
        guard !node.endpoint.isDead, !host.getsNoEntries, endpoint.host.reaches(host) else { return }
        if node.delivered < trimmed { installSnapshot(on: node) }
        while node.delivered >= trimmed, node.delivered < last, !node.endpoint.isDead {
            let entry = entries[Int(node.delivered - trimmed)]
            node.delivered += 1
            apply(entry, on: node)
        }
        guard node.delivered >= snapshots[node.number, default: 0] + snapshotEveryEntries, !node.isWritingSnapshot
        else { return }
        node.isWritingSnapshot = true
        Task {
            writeSnapshot(of: node.number)
            await pause(1000)
            node.isWritingSnapshot = false
        }
    }

    private func apply(_ entry: Entry, on node: Node) {
        switch entry {
        // Some engines pass their own entries on, and others leave gaps.
        case .engine: if node.number.isMultiple(of: 2) { node.plug.apply([], at: node.delivered) }
        case .plug(let bytes): node.plug.apply(bytes, at: node.delivered)
        case .application(let change):
            // The member's program reports a plug that has stopped.
            let regions = change.regions.shuffled()
            try? node.plug.apply(appending: change.writes, to: regions, at: node.delivered, time: change.time)
        }
    }

    // MARK: Snapshots

    /// Makes a member write a snapshot, and deletes the entries that the snapshots of a majority include.
    func writeSnapshot(of number: Int) {
        guard let node = nodes.last(where: { $0.number == number }) else { return }
        let index = node.delivered
        keepSnapshot(index, of: node) { () throws(HoldfastError) in
            try node.plug.snapshot(to: node.snapshotPath(index))
        }
        guard let through = snapshots.values.sorted(by: >).dropFirst(voters / 2).first, through > trimmed else {
            return
        }
        entries.removeFirst(Int(through - trimmed))
        trimmed = through
        report.count(.trimmedLog)
    }

    /// Whether a member's snapshot and the log have everything, so that the engine can continue from that member alone.
    func hasWholeHistory(on number: Int) -> Bool { snapshots[number, default: 0] >= trimmed }

    /// An engine without running members, which continues from what the disks of `survivors` have now.
    func copy(keeping survivors: [Int]) -> RaftEngine {
        let copy = RaftEngine(voters: voters, setup, snapshotEveryEntries: snapshotEveryEntries)
        copy.entries = entries
        copy.trimmed = trimmed
        copy.snapshots = snapshots.filter { survivors.contains($0.key) }
        copy.restored = restored
        return copy
    }

    /// The plug of the engine's leader; nil during an election.
    var leadingPlug: RaftPlug? { leader?.plug }

    /// Replaces the log with an operator's snapshot, at a new index, as `Raft.Restore` of hashicorp/raft does.
    func restore(from path: String) {
        trimmed = last + 1
        entries = []
        if let restored { unlink(restored.path) }
        restored = (trimmed, path)
        append(.engine)
    }

    private func installSnapshot(on node: Node) {
        let sources = nodes.filter { !$0.endpoint.isDead && $0.endpoint.host.isConnected(to: node.endpoint.host) }
        let offers = sources.map { source in snapshots[source.number].map { ($0, source.snapshotPath($0)) } }
        guard let (index, source) = (offers + [restored]).compactMap(\.self).first(where: { $0.0 >= trimmed }) else {
            return
        }
        let path = node.snapshotPath(index)
        // A kill during an earlier attempt can have left the file.
        unlink(path)
        guard (try? FileManager.default.copyItem(atPath: source, toPath: path)) != nil else { return }
        keepSnapshot(index, of: node) { () throws(HoldfastError) in
            try node.plug.restore(from: path)
            node.delivered = index
            report.count(.installedSnapshot)
        }
    }

    /// Runs a callback of the plug, and then keeps the newer of the member's previous snapshot and the one at `index`.
    private func keepSnapshot(_ index: UInt64, of node: Node, after callback: () throws(HoldfastError) -> Void) {
        var obsolete: UInt64? = index
        do {
            try callback()
            guard !node.endpoint.isDead else { return }
            if index >= snapshots[node.number, default: 0] {
                obsolete = snapshots.updateValue(index, forKey: node.number)
            }
        } catch {
            guard !node.endpoint.isDead else { return }
            if error.code != .full { report.fail("A callback of \(node.endpoint.host.name) has failed: \(error)") }
        }
        if let obsolete, obsolete != snapshots[node.number] { unlink(node.snapshotPath(obsolete)) }
    }
}
