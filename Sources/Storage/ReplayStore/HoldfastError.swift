public import RegionFailover
public import ReplayFormat

/// An error from a controller or its store.
///
/// Branch on ``code``, and show ``message`` to the user. The documentation of each code says what state the error
/// leaves behind and which other properties are set. Minor releases may add codes, so a `switch` over a code needs a
/// `default` case.
public struct HoldfastError: Error, Sendable, Hashable {
    /// The kind of an error, which determines how a caller can recover from it.
    public struct Code: Sendable, Hashable, CustomStringConvertible {
        /// Replicas store and hash the name of a refusal's code, so a case must keep its raw value if it is renamed.
        private enum Wrapped: String {
            case unknownRegion, noSecondaryAvailable, illegalTransition, replayPending, needsResync, staleEpoch
            case invalidConfiguration, full, tooLarge, identityBelowFloor, identityConflict, positionOutOfRange
            case replayerActive, staleToken, cancelled, closed, poisoned, alreadyOpen, inUse, forkedChild
            case notFound, alreadyExists, notPermitted, networkFileSystem, formatTooNew, incomplete, backup
            case replicatedStore, unsupportedLibrary
            case damaged, ioFailed, malformedRequest
            case sessionExpired, overloaded, outcomeUnknown, clockStep, notConfigured, partMissing
            case notLeader, logUnavailable, logWentBack, logConflict, unknownCommand, digestMismatch, needsSnapshot
            case orderUnknown
        }
        private let wrapped: Wrapped
        private init(_ wrapped: Wrapped) { self.wrapped = wrapped }

        /// No such region in the deployment; see ``HoldfastError/region``.
        ///
        /// Nothing changed.
        public static var unknownRegion: Self { Self(.unknownRegion) }
        /// No secondary can take over from ``HoldfastError/region``.
        ///
        /// Nothing changed: that region stays the acting primary.
        public static var noSecondaryAvailable: Self { Self(.noSecondaryAvailable) }
        /// The region's role or state does not allow the operation.
        ///
        /// Nothing changed. ``HoldfastError/role``, ``HoldfastError/state`` and ``HoldfastError/attempted`` give the
        /// details.
        public static var illegalTransition: Self { Self(.illegalTransition) }
        /// The region has yet to receive ``HoldfastError/count`` writes.
        ///
        /// Nothing changed; replay them first.
        public static var replayPending: Self { Self(.replayPending) }
        /// Writes for the region were dropped or damaged.
        ///
        /// Nothing changed. Follow 'A region needs a resync' in Documentation/Runbook.md.
        public static var needsResync: Self { Self(.needsResync) }
        /// The caller's epoch is out of date because the acting primary has changed.
        ///
        /// Nothing changed. ``HoldfastError/epoch`` is the current epoch.
        public static var staleEpoch: Self { Self(.staleEpoch) }
        /// A configuration or a name is not valid; ``HoldfastError/field`` names the invalid setting or argument.
        ///
        /// Nothing changed.
        public static var invalidConfiguration: Self { Self(.invalidConfiguration) }
        /// The call would exceed the limit that ``HoldfastError/field`` names.
        ///
        /// None of the call's writes was queued.
        ///
        /// Replay and acknowledge queued writes, raise the limit, or free disk space, and then retry the append. If
        /// ``HoldfastError/neverFits`` is true, the call alone exceeds the limit, and draining the queue does not help.
        public static var full: Self { Self(.full) }
        /// A key, a value, a clock or the whole call is over its size limit.
        ///
        /// None of the call's writes was queued.
        public static var tooLarge: Self { Self(.tooLarge) }
        /// The identity of the write at ``HoldfastError/index`` is older than the queue's deduplication window, so the
        /// store cannot determine whether it is a duplicate.
        ///
        /// None of the call's writes was queued. Give new writes a sequence number above ``HoldfastError/floor``, or a
        /// greater incarnation.
        public static var identityBelowFloor: Self { Self(.identityBelowFloor) }
        /// The write at ``HoldfastError/index`` has the same identity as a different write.
        ///
        /// The other write is in the same call, or is queued for ``HoldfastError/region`` at position
        /// ``HoldfastError/position``. None of the call's writes was queued.
        public static var identityConflict: Self { Self(.identityConflict) }
        /// The call refers to a position that the queue has not assigned to an entry yet.
        ///
        /// Nothing changed.
        public static var positionOutOfRange: Self { Self(.positionOutOfRange) }
        /// Another replay is reading the region's queue.
        ///
        /// Nothing changed. End the other replay first.
        public static var replayerActive: Self { Self(.replayerActive) }
        /// The queue or the pause that the call refers to was removed or replaced.
        ///
        /// Nothing changed.
        public static var staleToken: Self { Self(.staleToken) }
        /// The task was cancelled before the call's transaction began.
        ///
        /// None of the call's writes was queued.
        public static var cancelled: Self { Self(.cancelled) }
        /// The store has been closed.
        ///
        /// Nothing changed.
        public static var closed: Self { Self(.closed) }
        /// The store has failed, and this handle rejects all further changes.
        ///
        /// Either a commit failed, which leaves the state on disk unknown, or the store is damaged. Every call that
        /// succeeded earlier is durable. Reopen the store and retry the appends that did not succeed. The retry is
        /// deduplicated if the caller supplied the identities; writes that the store numbered itself may be queued
        /// twice. If ``HoldfastError/cause`` is `damaged`, check the store before you reopen it.
        public static var poisoned: Self { Self(.poisoned) }
        /// This process already has the store open.
        ///
        /// Use the open handle.
        public static var alreadyOpen: Self { Self(.alreadyOpen) }
        /// Another process has the store open.
        ///
        /// Nothing was changed.
        public static var inUse: Self { Self(.inUse) }
        /// The process is a forked child of the one that opened the store.
        ///
        /// Open the store in one process only. Nothing changed.
        public static var forkedChild: Self { Self(.forkedChild) }
        /// There is no store at the path.
        ///
        /// Either none was ever created, or the directory was removed, renamed or replaced while the store was open.
        /// Nothing was created or changed.
        public static var notFound: Self { Self(.notFound) }
        /// The path already has a store or other files.
        ///
        /// Nothing was changed.
        public static var alreadyExists: Self { Self(.alreadyExists) }
        /// The system denied access.
        ///
        /// Nothing was changed.
        public static var notPermitted: Self { Self(.notPermitted) }
        /// The path is on a network file system, where locks and mapped memory are not reliable.
        ///
        /// Nothing was changed.
        public static var networkFileSystem: Self { Self(.networkFileSystem) }
        /// A newer version of Holdfast wrote the store; the message names both versions.
        ///
        /// Nothing was changed.
        public static var formatTooNew: Self { Self(.formatTooNew) }
        /// The process has loaded a version of LMDB with another file format, such as 1.0.
        ///
        /// Nothing was created or changed. Run the program with LMDB 0.9.
        public static var unsupportedLibrary: Self { Self(.unsupportedLibrary) }
        /// The store is incomplete, because a load or a copy into it was interrupted.
        ///
        /// Load or copy again, into a new directory.
        public static var incomplete: Self { Self(.incomplete) }
        /// The directory holds a backup, which is read-only.
        ///
        /// Nothing was changed. Use `holdfast restore` to create a writable store from it.
        public static var backup: Self { Self(.backup) }
        /// The store belongs to a replica, so only the replicated log may change it.
        ///
        /// Nothing changed.
        public static var replicatedStore: Self { Self(.replicatedStore) }
        /// The data on disk is corrupt.
        ///
        /// Nothing was repaired or removed.
        public static var damaged: Self { Self(.damaged) }
        /// An I/O operation failed.
        ///
        /// Every call that succeeded earlier is durable.
        public static var ioFailed: Self { Self(.ioFailed) }

        /// A request on the control socket does not follow the protocol.
        ///
        /// Nothing changed.
        public static var malformedRequest: Self { Self(.malformedRequest) }

        // Errors of replicated stores:

        /// The proposal's session has expired, or the replicas no longer retain the result of its command.
        ///
        /// This call changed nothing, but an earlier attempt may have executed the command. Open a new session. An
        /// append can be repeated safely if the caller has given each write its identity.
        public static var sessionExpired: Self { Self(.sessionExpired) }
        /// Too many commands are in progress.
        ///
        /// The command was not proposed, or not executed. Wait until others have finished, then call again.
        public static var overloaded: Self { Self(.overloaded) }
        /// The command may have been executed, or may still be executed later.
        ///
        /// Propose the same command again with the same identity. The replicas deduplicate it, so it is executed only
        /// once.
        public static var outcomeUnknown: Self { Self(.outcomeUnknown) }
        /// The timestamp of the proposed command is too far ahead of the replicated log's time.
        ///
        /// Nothing changed. Check the proposer's clock.
        public static var clockStep: Self { Self(.clockStep) }
        /// No command in the replicated log has configured the deployment's regions yet.
        ///
        /// Nothing changed; configure the deployment first.
        public static var notConfigured: Self { Self(.notConfigured) }
        /// A large command was proposed in several parts, and some of them are missing from the replicated log.
        ///
        /// Nothing was executed. Propose all parts again under the same identity.
        public static var partMissing: Self { Self(.partMissing) }
        /// Another member is the Raft leader, or the region of a `LeadKeeper` has no lease.
        ///
        /// Nothing was proposed or written.
        public static var notLeader: Self { Self(.notLeader) }
        /// The service that stores the replicated log cannot be reached.
        ///
        /// The command was not proposed and cannot take effect later. Try again later.
        public static var logUnavailable: Self { Self(.logUnavailable) }
        /// The log is not the one that this replica has applied, or it ends before the last entry that the replica has
        /// applied.
        ///
        /// The log was recreated or restored from an older state, or its address now points to another log. The replica
        /// has stopped, and its store did not change. Decide whether the log or the store is authoritative.
        public static var logWentBack: Self { Self(.logWentBack) }
        /// The log had two different commands at one index, or a plug's host has not repeated a call after a restart.
        ///
        /// The replica has stopped, and its store did not change.
        public static var logConflict: Self { Self(.logConflict) }
        /// The log has a command that this version does not know, or a client of the control socket has sent one.
        ///
        /// The store did not change, and a replica stops before it would apply the command. Upgrade to a newer version.
        public static var unknownCommand: Self { Self(.unknownCommand) }
        /// The replica's state differs from that of most members, or no state has a majority.
        ///
        /// The replica has stopped. Repair it by installing a snapshot from a correct member.
        public static var digestMismatch: Self { Self(.digestMismatch) }
        /// The replica's store is damaged, or the log has deleted entries that the replica still needs.
        ///
        /// The replica has stopped. A snapshot of another member repairs it.
        public static var needsSnapshot: Self { Self(.needsSnapshot) }
        /// An old write might overwrite one that has arrived during the command.
        ///
        /// That part of the command changed nothing. The library reports this as `illegalTransition`.
        package static var orderUnknown: Self { Self(.orderUnknown) }

        /// The code with this name; nil for an unknown name.
        package init?(name: String) {
            guard let wrapped = Wrapped(rawValue: name) else { return nil }
            self.init(wrapped)
        }

        /// The code's name, for log fields.
        public var description: String { wrapped.rawValue }
    }

    /// A more specific cause, for errors whose remedy differs from the usual one for their code.
    package enum Reason: String, Sendable {
        /// The data file is missing, but the LOCK file says that the directory had a store.
        case lostStore
        /// The store's directory was removed, renamed or replaced while the store was open.
        case movedStore
        /// The creation of a store was interrupted.
        case unfinishedStore
        /// The file system is mounted read-only.
        case readOnly
        /// Pages of the data file are damaged.
        case pages
        /// A file of the journal is missing or too short, as in an incomplete copy of the directory.
        case incompleteJournal
        /// The copy of a store failed verification, so the commands that the message suggests are to be run on the
        /// source.
        case copy
    }

    private struct Details: Sendable, Hashable {
        var code: Code
        var text: ErrorText
        var region: RegionID?
        var role: RegionRole?
        var state: RegionState?
        var attempted: String?
        var count: UInt64?
        var field: String?
        var index: Int?
        var identity: WriteIdentity?
        var floor: WriteIdentity?
        var cause: Code?
        var neverFits: Bool = false
        var path: String?
        var systemCall: String?
        var reason: Reason?
    }

    /// Stores the details on the heap, which keeps the error small; every throwing call reserves stack space for one.
    private indirect enum Box: Sendable, Hashable { case details(Details) }

    private var box: Box
    private var details: Details {
        get {
            switch box {
            case .details(let details): details
            }
        }
        set { box = .details(newValue) }
    }

    /// The kind of error, which determines how the caller can recover.
    public var code: Code {
        get { details.code }
        set { details.code = newValue }
    }
    /// A human-readable explanation of what happened, which region and position it affects, and what to do.
    public var message: String {
        get { details.text.description }
        set { details.text = "\(newValue)" }
    }
    /// The message, with its parts marked by meaning.
    package var text: ErrorText { details.text }
    /// A more specific cause, if the remedy differs from the usual one for the code.
    package var reason: Reason? {
        get { details.reason }
        set { details.reason = newValue }
    }
    /// The region that the error is about.
    public var region: RegionID? {
        get { details.region }
        set { details.region = newValue }
    }
    /// The region's role, for ``Code/illegalTransition``.
    public var role: RegionRole? {
        get { details.role }
        set { details.role = newValue }
    }
    /// The region's state, for ``Code/illegalTransition``.
    public var state: RegionState? {
        get { details.state }
        set { details.state = newValue }
    }
    /// The name of the operation that the region's role or state did not allow, for ``Code/illegalTransition``.
    public var attempted: String? {
        get { details.attempted }
        set { details.attempted = newValue }
    }
    /// A number of writes, such as those that a region has yet to receive.
    ///
    /// For the codes that have an ``epoch`` or a ``position``, it has the same value as that property.
    public var count: UInt64? {
        get { details.count }
        set { details.count = newValue }
    }
    /// The current epoch, for ``Code/staleEpoch``.
    public var epoch: UInt64? { code == .staleEpoch ? count : nil }
    /// The position of the queued write for ``Code/identityConflict``, and the last position that the queue has
    /// assigned for ``Code/positionOutOfRange``; nil if the error names no such position.
    public var position: UInt64? { code == .identityConflict || code == .positionOutOfRange ? count : nil }
    /// The name of the limit, or of the invalid part of the configuration.
    public var field: String? {
        get { details.field }
        set { details.field = newValue }
    }
    /// The limit that ``field`` names, for ``Code/full``; nil if it names none that this version knows.
    package var limit: CapacityLimit? {
        get { code == .full ? field.flatMap(CapacityLimit.init) : nil }
        set { field = newValue?.rawValue }
    }
    /// The zero-based index of the offending write among the writes that were passed to the append.
    public var index: Int? {
        get { details.index }
        set { details.index = newValue }
    }
    /// The identity of the write at ``index``, for ``Code/identityBelowFloor`` and ``Code/identityConflict``.
    public var identity: WriteIdentity? {
        get { details.identity }
        set { details.identity = newValue }
    }
    /// The highest identity that has left the queue's deduplication window, for ``Code/identityBelowFloor``.
    public var floor: WriteIdentity? {
        get { details.floor }
        set { details.floor = newValue }
    }
    /// The code of the earlier failure, for ``Code/poisoned``.
    public package(set) var cause: Code? {
        get { details.cause }
        set { details.cause = newValue }
    }
    /// For ``Code/full``, whether the call alone exceeds the limit, so that waiting for free capacity cannot help.
    public package(set) var neverFits: Bool {
        get { details.neverFits }
        set { details.neverFits = newValue }
    }
    /// The store's directory.
    public var path: String? {
        get { details.path }
        set { details.path = newValue }
    }
    /// The C call that failed, and its error.
    public var systemCall: String? {
        get { details.systemCall }
        set { details.systemCall = newValue }
    }

    /// Creates an error.
    public init(code: Code, message: String, region: RegionID? = nil) {
        self.init(code: code, text: "\(message)", region: region)
    }

    package init(code: Code, text: ErrorText, region: RegionID? = nil) {
        box = .details(Details(code: code, text: text, region: region))
    }
}

extension HoldfastError: CustomStringConvertible {
    /// The code, the message, the path and the failed C call, on one line.
    public var description: String {
        let details = [path.map { "store \($0)" }, systemCall].compactMap(\.self)
        return "\(code): \(message)" + (details.isEmpty ? "" : " [\(details.joined(separator: ", "))]")
    }
}

extension HoldfastError {
    package static func unknownRegion(_ region: RegionID) -> Self {
        Self(
            code: .unknownRegion,
            message: "Region '\(region)' is not part of this deployment. Check its spelling, or add it with configure.",
            region: region
        )
    }

    /// Creates the error for a limit that the call would exceed.
    ///
    /// `neverFits`: Whether the call alone exceeds the limit, so that waiting for room cannot help.
    package static func full(
        _ region: RegionID?,
        limit: CapacityLimit,
        _ text: ErrorText,
        neverFits: Bool = false
    ) -> Self {
        var error = Self(code: .full, text: text, region: region)
        error.limit = limit
        error.neverFits = neverFits
        return error
    }

    /// Whether the error means that a disk is full, as opposed to a queue limit, which also has the code `full`.
    package var isDiskFull: Bool { limit == .disk }

    package static func tooLarge(_ text: ErrorText, index: Int?, limit: String) -> Self {
        var error = Self(code: .tooLarge, text: text)
        error.index = index
        error.field = limit
        return error
    }

    /// Whether the call hit a limit but may succeed once capacity is freed.
    package var isTemporarilyFull: Bool { code == .full && !neverFits }

    /// Returns a copy of the error with its `reason` set.
    package func because(_ reason: Reason) -> Self {
        var error = self
        error.reason = reason
        return error
    }

    /// Returns a copy of the error with `path` as the store's directory, unless the error already has a path.
    package func at(_ path: String) -> Self {
        var error = self
        error.path = error.path ?? path
        return error
    }
}

// MARK: - Refused stores

extension HoldfastError {
    /// The error for a store that a newer version wrote.
    package static func tooNew(_ version: UInt32, _ features: UInt64) -> Self {
        Self(
            code: .formatTooNew,
            message: "The store has format \(version) with features \(features); this program reads up to format "
                + "\(Superblock.currentVersion) with features \(Superblock.knownIncompatibleFeatures). Use a newer "
                + "holdfast."
        )
    }

    /// The error for an attempt to change a backup.
    package static var isBackup: Self {
        Self(
            code: .backup,
            message: "The directory holds a backup. A backup has the same identity as its store, and lacks that "
                + "store's later writes, so it is never changed. Use the original store if you still have it. "
                + "Otherwise create a store from the backup with 'holdfast restore'."
        )
    }
}
