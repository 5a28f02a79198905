internal import Holdfast
private import Logging
public import RegionFailover
internal import ReplayFormat
internal import ReplayStore

extension ReplicatedController {
    /// Takes commands on `control.sock` in the replica's directory, until the task is cancelled.
    ///
    /// The tool then works with that directory as with a standalone store, and each change goes through the log. Run it
    /// beside ``Replica/run()``. If the socket cannot be created, the log says why, and this returns at once.
    ///
    /// - Parameter promoted: Called with each change of the acting primary that a client of the socket has caused.
    public func listen(promoted: @escaping @Sendable (Promotion) -> Void = { _ in }) async {
        var queues = ReplicatedQueues(self)
        queues.promoted = promoted
        let (directory, data) = (replica.stateMachine.path, queues.store.path + "/" + DataFile.name)
        let server = ControlServer.start(in: directory, beside: data, replica.options.logger) { [queues] in queues }
        guard let server else { return }
        while (try? await Task.sleep(for: .seconds(3600))) != nil {}
        await server.close()
    }
}

extension ReplicatedQueues: ControlTarget {
    var isReplica: Bool { true }

    func append(
        _ writes: [OutstandingWrite],
        new: [NewWrite],
        to regions: [RegionID],
        _ ifEpoch: UInt64?,
        _ waitMilliseconds: Int64
    ) async throws(HoldfastError) -> [AppendReceipt] {
        new.isEmpty
            ? try await controller.append(writes, to: regions, ifEpoch: ifEpoch)
            : try await controller.append(new: new, to: regions, ifEpoch: ifEpoch)
    }

    func perform(_ command: FailoverCommand, adding puts: [Int], by caller: String) async throws(HoldfastError)
        -> FailoverOutcome
    {
        let outcome = try await outcome(of: command)
        guard case .promotion(let promotion) = outcome else { return outcome }
        for event in promotion.events { replica.options.logger.lead(event, by: caller) }
        promoted(promotion)
        return outcome
    }

    private func outcome(of command: FailoverCommand) async throws(HoldfastError) -> FailoverOutcome {
        switch command {
        case .heartbeat(let region): return .events(try await controller.heartbeat(region))
        case .retryDead(let region, let selection, _):
            return .count(try await controller.retryDeadLetters(region, selection), isLast: true)
        case .dropDead(let region, let selection, _):
            return .count(try await controller.dropDeadLetters(region, selection), isLast: true)
        case .replacePrimary(let region, let successor, let force, let ifEpoch):
            return .promotion(
                try await controller.demoteAndPromote(region, to: successor, force: force, ifEpoch: ifEpoch)
            )
        case .take(let region, _):
            try await controller.requireNewRules(for: "drain", of: region, "the tool cannot drain a queue")
        case .dropExcess(let region):
            try await controller.requireNewRules(for: "dropExcess", of: region, "only an append drops entries")
        default: break
        }
        return try await controller.execute(command)
    }

    func health() async throws(HoldfastError) -> Health {
        await Health(store, try await controller.machine(.local), now: now)
    }

    func acceptClock() throws(HoldfastError) {
        throw HoldfastError(
            code: .replicatedStore,
            message: "A replica's time comes from its log, and cannot be set. Nothing was changed."
        )
    }

    func updateFiles() async throws(HoldfastError) {
        try await replica.wait(for: .linearizable)
        _ = try await replica.stateMachine.sync()
    }
}
