package import RegionFailover
package import ReplayStore

/// A sequential model of a deployment's acting primary and epoch, for a ``LinearizabilityChecker``.
///
/// Each change of the acting primary raises the epoch by exactly one, and each epoch has one acting primary.
///
/// The model does not track a region's health, replication lag or tier. For a refusal on such grounds, it checks only
/// what the refusal implies about the acting primary. The outcome of a promotion names the chosen region; if that
/// outcome is unknown, the state keeps every candidate until a later outcome identifies one.
///
/// An automatic failover also changes the primary. Either add it to the history as an operation with an unknown
/// outcome, or switch automatic failover off.
package struct LeadModel: SequentialModel {
    /// The controller calls that change or read the acting primary.
    package enum Call: Hashable, Sendable {
        /// `demoteAndPromote`: a failover away from a region, only in epoch `ifEpoch` unless that is nil.
        case promote(awayFrom: RegionID, ifEpoch: UInt64?)
        /// `switchover`: a planned change to another acting primary, only in epoch `ifEpoch` unless that is nil.
        case switchover(to: RegionID, ifEpoch: UInt64?)
        /// A read of the epoch and the acting primary.
        case read
    }

    /// The responses that a controller can give to these calls.
    package enum Outcome: Hashable, Sendable {
        /// The acting primary changed: the new epoch, and its acting primary.
        case changed(epoch: UInt64, primary: RegionID)
        /// The current epoch and acting primary.
        case lead(epoch: UInt64, primary: RegionID)
        /// Nothing changed, because the current epoch, which is the associated value, is not the expected one.
        case staleEpoch(UInt64)
        /// The call was refused with this error code, for a reason other than a stale epoch, and nothing changed.
        case refused(HoldfastError.Code)
    }

    /// The epoch, and the regions that could be its primary.
    package struct State: Hashable, Sendable {
        /// The current epoch, which increases by one with each change of the acting primary.
        package internal(set) var epoch: UInt64
        /// One bit for each region that could be the primary; a single bit unless an outcome is unknown.
        var candidates: UInt64
    }

    /// The regions of the deployment.
    package let regions: [RegionID]
    /// The state before the first call.
    package let initial: State

    /// Creates a model.
    ///
    /// Traps if there are more than 64 regions, or if `primary` is not one of them.
    ///
    /// - Parameters:
    ///   - regions: The regions of the deployment, at most 64.
    ///   - primary: The acting primary before the first call.
    ///   - epoch: The epoch before the first call.
    package init(regions: [RegionID], primary: RegionID, epoch: UInt64 = 1) {
        precondition(regions.count <= 64, "\(regions.count) regions exceed the limit of 64")
        precondition(regions.contains(primary), "'\(primary)' is not a region of the deployment")
        self.regions = regions
        initial = State(epoch: epoch, candidates: Self.bit(of: primary, in: regions))
    }

    /// The same partition for every call, because a deployment has one acting primary.
    package func partition(of call: Call) -> String { "lead" }

    /// Returns the state after `call`; nil if a correct controller in `state` could not respond with `outcome`.
    package func step(_ state: State, _ call: Call, _ outcome: Outcome?) -> State? {
        switch call {
        case .promote(_, let expected?) where expected != state.epoch,
            .switchover(_, let expected?) where expected != state.epoch:
            // A call that expects another epoch than the current one must be refused with `staleEpoch`, and change
            // nothing.
            outcome == nil || outcome == .staleEpoch(state.epoch) ? state : nil
        case .promote(let failed, _): promote(failed, state, outcome)
        case .switchover(let target, _): switchover(target, state, outcome)
        case .read: read(state, outcome)
        }
    }

    private func promote(_ failed: RegionID, _ state: State, _ outcome: Outcome?) -> State? {
        let old = bit(of: failed)
        switch outcome {
        case nil:
            // The outcome is unknown. Assume that the failover succeeded if it could have, because the search
            // separately covers the case in which it had no effect.
            guard state.candidates & old != 0 else { return state }
            return lead(state.epoch + 1, all & ~old)
        case .changed(state.epoch + 1, let promoted):
            guard state.candidates & old != 0 else { return nil }
            return lead(state.epoch + 1, bit(of: promoted) & ~old)
        case .refused(.unknownRegion): return old == 0 ? state : nil
        case .refused(.illegalTransition): return old == 0 ? nil : lead(state.epoch, state.candidates & ~old)
        case .refused(.noSecondaryAvailable): return lead(state.epoch, state.candidates & old)
        default: return nil
        }
    }

    private func switchover(_ target: RegionID, _ state: State, _ outcome: Outcome?) -> State? {
        let new = bit(of: target)
        switch outcome {
        case nil:
            guard state.candidates & ~new != 0, new != 0 else { return state }
            return lead(state.epoch + 1, new)
        case .changed(state.epoch + 1, target):
            guard state.candidates & ~new != 0 else { return nil }
            return lead(state.epoch + 1, new)
        case .refused(.unknownRegion): return new == 0 ? state : nil
        case .refused(.illegalTransition): return new == 0 ? nil : state
        case .refused(.replayPending), .refused(.needsResync):
            return new == 0 ? nil : lead(state.epoch, state.candidates & ~new)
        default: return nil
        }
    }

    private func read(_ state: State, _ outcome: Outcome?) -> State? {
        switch outcome {
        case nil: state
        case .lead(state.epoch, let primary): lead(state.epoch, state.candidates & bit(of: primary))
        default: nil
        }
    }

    /// Builds a state; nil if no candidate for the primary remains.
    private func lead(_ epoch: UInt64, _ candidates: UInt64) -> State? {
        candidates == 0 ? nil : State(epoch: epoch, candidates: candidates)
    }

    private var all: UInt64 { .max >> UInt64(64 - regions.count) }

    private func bit(of region: RegionID) -> UInt64 { Self.bit(of: region, in: regions) }

    /// Returns the mask with the region's bit in `State.candidates`; 0 if the region is not in the deployment.
    private static func bit(of region: RegionID, in regions: [RegionID]) -> UInt64 {
        regions.firstIndex(of: region).map { 1 << UInt64($0) } ?? 0
    }

    /// The epoch and its acting primary as text.
    package func describe(_ state: State) -> String {
        let names = regions.filter { state.candidates & bit(of: $0) != 0 }.map(\.rawValue)
        return "epoch \(state.epoch), primary \(names.joined(separator: " or "))"
    }
}

extension LeadModel.Outcome {
    /// Creates the outcome of a successful failover or switchover.
    package init(_ promotion: Promotion) { self = .changed(epoch: promotion.epoch, primary: promotion.promoted) }

    /// Creates the outcome of a read, from the epoch and the acting primary of a controller's state machine.
    package init(_ machine: FailoverMachine) { self = .lead(epoch: machine.epoch, primary: machine.actingPrimary) }

    /// Creates the outcome of a refusal; nil if the error says nothing about the acting primary.
    ///
    /// Leave a call with such an error out of the history.
    package init?(_ error: HoldfastError) {
        switch error.code {
        case .staleEpoch:
            guard let epoch = error.epoch else { return nil }
            self = .staleEpoch(epoch)
        case .unknownRegion, .illegalTransition, .noSecondaryAvailable, .replayPending, .needsResync:
            self = .refused(error.code)
        default: return nil
        }
    }
}

extension LeadModel.Call: CustomStringConvertible {
    /// The call as text.
    package var description: String {
        switch self {
        case .promote(let failed, let epoch): "promote away from \(failed), \(Self.describeEpoch(epoch))"
        case .switchover(let target, let epoch): "switch over to \(target), \(Self.describeEpoch(epoch))"
        case .read: "read the primary"
        }
    }

    private static func describeEpoch(_ epoch: UInt64?) -> String { epoch.map { "if epoch \($0)" } ?? "in any epoch" }
}

extension LeadModel.Outcome: CustomStringConvertible {
    /// The outcome as text.
    package var description: String {
        switch self {
        case .changed(let epoch, let primary): "epoch \(epoch) begins, primary \(primary)"
        case .lead(let epoch, let primary): "epoch \(epoch), primary \(primary)"
        case .staleEpoch(let epoch): "staleEpoch, it is \(epoch)"
        case .refused(let code): "refused, \(code)"
        }
    }
}
