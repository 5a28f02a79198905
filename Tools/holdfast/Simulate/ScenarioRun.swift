import CrashOracle
import HoldfastCore
import HoldfastTextFormats

/// Runs a scenario: a controller with a temporary store, and a clock that only the commands advance.
///
/// Run one command at a time, and call ``end()`` after the last.
final class ScenarioRun {
    private let time = ManualTime()
    private var directory: TemporaryDirectory?
    private var controller: RegionFailoverController?
    /// The number of invalid commands so far, and the location and the fault of the first one.
    private(set) var invalid: (count: UInt64, place: InputPlace, reason: String)?

    /// Runs a command, and returns its response.
    ///
    /// - Throws: System errors, such as a full disk. A refused command produces a response, not an error.
    func respond(to object: InputObject) async throws -> JSON {
        do {
            return .object([("ok", .object(try await execute(try ScenarioCommand(object))))])
        } catch let error as BadCommand {
            invalid = invalid ?? (0, object.place(), error.message)
            invalid?.count += 1
            return error.json
        } catch let error as Refusal {
            return error.json
        }
    }

    func end() async {
        await controller?.close()
        controller = nil
        directory = nil
    }

    private func execute(_ command: ScenarioCommand) async throws -> [(String, JSON)] {
        guard controller != nil || command.word == .configure else {
            throw BadCommand(#"The first command is "configure": there is no deployment yet."#)
        }
        if let atMilliseconds = command.atMilliseconds, atMilliseconds > time.elapsedMilliseconds {
            time.advance(milliseconds: atMilliseconds - time.elapsedMilliseconds)
        }
        if let deployment = command.deployment {
            return [Self.events(try await configure(deployment, force: command.force, ifEpoch: command.ifEpoch))]
        }
        guard let controller else { preconditionFailure("'\(command.word.rawValue)' without a controller") }
        let region = NamedRegion(command.region, outside: controller.configuration.regions)
        do throws(HoldfastError) {
            return try await Self.execute(command, region.id, controller)
        } catch {
            throw try Refusal(error, invalidRegion: region)
        }
    }

    // MARK: Configuring

    private func configure(
        _ deployment: ScenarioCommand.Deployment,
        force: Bool,
        ifEpoch: UInt64?
    ) async throws -> [FailoverEvent] {
        // Before the first `configure` there is no controller, so compare `ifEpoch` with 1, a new deployment's epoch.
        let epoch = controller?.epoch ?? 1
        if let ifEpoch, ifEpoch != epoch { throw Refusal(staleEpoch: ifEpoch, current: epoch) }
        let (configuration, invalidRegion) = try configuration(deployment)
        do throws(HoldfastError) {
            if let controller {
                return try await controller.configure(
                    configuration,
                    limits: deployment.limits,
                    force: force,
                    ifEpoch: ifEpoch
                )
            }
            // Validate the configuration before the temporary directory and its store are created.
            do throws(FailoverError) { try configuration.validate() } catch { throw HoldfastError(error) }
        } catch {
            throw try Refusal(error, invalidRegion: invalidRegion)
        }
        let directory = try TemporaryDirectory()
        controller = try await RegionFailoverController.create(
            at: directory.appending("store"),
            configuration: configuration,
            limits: deployment.limits,
            options: .tool,
            time: time
        )
        self.directory = directory
        return []
    }

    /// Builds the failover configuration from a `configure` command, and returns it with the first invalid name.
    ///
    /// An invalid name in `regions` throws here. An invalid name in `local` or `tiers` is replaced by a valid
    /// placeholder that is not in the deployment, which the controller then refuses.
    private func configuration(
        _ deployment: ScenarioCommand.Deployment
    ) throws -> (FailoverConfiguration, NamedRegion?) {
        var regions: [RegionID] = []
        for name in deployment.regions {
            do throws(FailoverError) {
                regions.append(try RegionID(name))
            } catch {
                throw Refusal(badName: name, error.message)
            }
        }
        var invalidRegion: NamedRegion?
        func region(_ name: String) -> RegionID {
            let region = NamedRegion(name, outside: regions)
            if !region.isName { invalidRegion = invalidRegion ?? region }
            return region.id
        }
        var configuration = FailoverConfiguration(local: region(deployment.local), regions: regions)
        configuration.tiers = deployment.tiers.map { $0.map(region) }
        if let suspectAfter = deployment.suspectAfterMilliseconds {
            configuration.suspectAfterMilliseconds = suspectAfter
        }
        if let capacity = deployment.historyCapacity { configuration.historyCapacity = Int(capacity) }
        return (configuration, invalidRegion)
    }

    // MARK: Other commands

    private static func execute(
        _ command: ScenarioCommand,
        _ region: RegionID,
        _ controller: RegionFailoverController
    ) async throws(HoldfastError) -> [(String, JSON)] {
        switch command.word {
        case .configure: preconditionFailure("configure is handled by the caller")
        case .heartbeat: return [events(try await controller.heartbeat(region))]
        case .tick: return [events(try await controller.tick())]
        case .pause: return [events(try await controller.pause(region))]
        case .resume: return [events(try await controller.resume(region))]
        case .clearResync: return [events(try await controller.clearResync(region))]
        case .history: return [events(try await controller.history())]
        case .demoteAndPromote:
            return promotion(try await controller.demoteAndPromote(region, ifEpoch: command.ifEpoch))
        case .switchover:
            return promotion(try await controller.switchover(to: region, ifEpoch: command.ifEpoch))
        case .role: return [events([]), ("role", .string(try controller.role(of: region).rawValue))]
        case .state: return [events([]), ("state", .string(try controller.state(of: region).rawValue))]
        case .pending: return [events([]), ("pending", try await controller.pending(for: region).json)]
        case .epoch: return [events([]), ("epoch", .unsigned(controller.epoch))]
        case .readmit:
            let happened = try await controller.readmit(
                region,
                maximumPending: command.maximumPending,
                force: command.force,
                ifEpoch: command.ifEpoch
            )
            return [events(happened)]
        case .acknowledge:
            let receipt = try await controller.acknowledge(region, through: command.through, ifEpoch: command.ifEpoch)
            return [events(receipt.events)]
        case .append:
            let receipt = try await controller.append(command.writes, to: region, ifEpoch: command.ifEpoch)
            return [
                events(receipt.events), ("first", receipt.first.json), ("through", receipt.through.json),
                ("accepted", receipt.accepted.json), ("duplicates", receipt.duplicates.count.json),
            ]
        case .drain:
            let receipt = try await controller.drain(region)
            return [events(receipt.events), ("writes", .array(receipt.entries.map(json)))]
        }
    }

    private static func promotion(_ promotion: Promotion) -> [(String, JSON)] {
        [
            events(promotion.events), ("failed", promotion.failed.json), ("promoted", promotion.promoted.json),
            ("epoch", promotion.epoch.json),
        ]
    }

    private static func events(_ events: [FailoverEvent]) -> (String, JSON) { ("events", events.json) }

    private static func json(_ entry: QueueEntry) -> JSON {
        .object([
            ("origin", entry.write.origin.json), ("incarnation", entry.write.incarnation.json),
            ("sequence", entry.write.sequence.json), ("key", entry.write.keyText.json),
            ("value", entry.write.valueText.json),
        ])
    }
}

/// A region's name from a command, which may be invalid.
///
/// An invalid name cannot be represented as a `RegionID`, so the controller gets a valid name that is not in the
/// deployment instead. It then runs its checks in the usual order, and refuses the command as it would for any other
/// unknown region.
struct NamedRegion {
    let name: String
    let id: RegionID
    let isName: Bool

    init(_ name: String, outside regions: [RegionID]) {
        self.name = name
        let valid = RegionID(utf8: name.utf8)
        let placeholders = (0...regions.count).lazy.compactMap { RegionID(utf8: "stranger-\($0)".utf8) }
        id = valid ?? placeholders.first { !regions.contains($0) } ?? "stranger"
        isName = valid != nil
    }
}

/// The response to a valid command that the controller refused; part of the scenario, not a failure of the tool.
struct Refusal: Error {
    let json: JSON

    private static let codes: Set<HoldfastError.Code> = [
        .unknownRegion, .noSecondaryAvailable, .illegalTransition, .replayPending, .needsResync, .staleEpoch,
        .invalidConfiguration, .full, .tooLarge, .identityBelowFloor, .identityConflict, .positionOutOfRange,
    ]

    /// Converts an error to a refusal; rethrows it if it is a system failure, such as a full disk.
    ///
    /// `invalidRegion`: The region that the command names. If its name is invalid, the response shows that name instead
    /// of the placeholder that the controller was given.
    init(_ error: HoldfastError, invalidRegion: NamedRegion?) throws(HoldfastError) {
        let isSystemFailure = error.limit?.isDeterministic == false
        guard Self.codes.contains(error.code), !isSystemFailure else { throw error }
        guard let invalidRegion, !invalidRegion.isName, error.region == invalidRegion.id else {
            // Omit the temporary store's path, which differs on each run.
            var refusal = error
            refusal.path = nil
            json = refusal.json
            return
        }
        json = Self.json(error.code, region: invalidRegion.name, Self.noName, field: error.field)
    }

    init(staleEpoch given: UInt64, current: UInt64) {
        var error = HoldfastError(
            code: .staleEpoch,
            message: "The caller expects epoch \(given), but the current epoch is \(current): the acting primary has "
                + "changed. Read the new acting primary before you decide again."
        )
        error.count = current
        json = error.json
    }

    /// The refusal of an invalid name in `regions`.
    init(badName name: String, _ message: String) {
        json = Self.json(.invalidConfiguration, region: name, message, field: "regions")
    }

    private static func json(_ code: HoldfastError.Code, region: String, _ message: String, field: String?) -> JSON {
        let members = JSON.members([
            "code": code.description.json, "region": region.json, "message": message.json, "field": field?.json,
        ])
        return .object([("error", .object(members))])
    }

    private static let noName =
        "This is not a valid region name, so no deployment contains it. A name has 1 to \(RegionID.lengthMax) "
        + "characters out of A-Z a-z 0-9 . _ - only."
}
