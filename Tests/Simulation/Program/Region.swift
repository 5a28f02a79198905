import Holdfast

/// A region's service, as the leader and the faults see it.
protocol Region: AnyObject, Sendable {
    var id: RegionID { get }
    var client: Client { get }
    var receiverFault: ReceiverFault? { get set }
    /// When the oldest acknowledged write that this region has not received was acknowledged.
    var waitingSince: Int64? { get }

    func receive(_ batch: ReplayBatch) async throws
    func receive(logMessage: [UInt8]) async throws -> [UInt8]
}

enum ReceiverFault { case failing, stalled }

/// The writers and the receivers of all regions, with the checks of what they have seen.
protocol Workload: AnyObject, Sendable {
    var regions: [any Region] { get }
    /// When a write was last acknowledged.
    var lastWriteAt: Int64 { get }

    func start() async throws
    /// Stops the writers, and returns when their last writes have an outcome.
    func stop() async
    /// Checks the regions and the copies of the stores at `paths`, after everything has been delivered.
    func checkEnd(stores paths: [String]) throws
}

/// A region's receiver behind the network.
struct Receiver: ReplayTarget {
    let region: any Region
    let sender: Endpoint

    func send(_ batch: ReplayBatch) async throws { try await call { try await region.receive(batch) } }
    func probe() async throws { try await call {} }

    func exchange(_ message: [UInt8], for batch: ReplayBatch?) async throws -> [UInt8] {
        try await call { try await region.receive(logMessage: message) }
    }

    /// The replay has a timeout of its own, which is shorter than this one.
    private func call<Value: Sendable>(_ body: @escaping @Sendable () async throws -> Value) async throws -> Value {
        try await network.call(from: sender, to: region.client.endpoint, timeoutMilliseconds: 120_000) {
            while region.receiverFault == .stalled { await pause(500) }
            guard region.receiverFault == nil else { throw RegionUnavailable("status 503") }
            return try await body()
        }
    }
}
