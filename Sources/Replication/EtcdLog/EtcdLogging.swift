#if Etcd
internal import HoldfastPlatform
internal import Logging

/// The log messages of an ``EtcdLog``.
struct EtcdLogging: Sendable {
    let logger: Logger
    private let changes = LogThrottle()
    private let refusals = LogThrottle()
    private let silences = LogThrottle()

    /// Logs a switch to another member, with rate limiting.
    ///
    /// The limit is needed because, during an outage, each request tries several members per second.
    func memberChanged(from old: Endpoint, to new: Endpoint, _ reason: String) {
        guard let heldBack = changes.admit() else { return }
        logger.info(
            "Switched to another member of etcd",
            metadata: [
                "etcd.from": "\(old)", "etcd.to": "\(new)", "holdfast.error": "\(reason)",
                "holdfast.unlogged": "\(heldBack)",
            ]
        )
    }

    /// Logs that etcd is rejecting writes, although it may still serve reads.
    func writeRefused(_ advice: String) {
        guard refusals.admit() != nil else { return }
        logger.error(
            "etcd takes no writes, so every change is refused, and no region fails over",
            metadata: ["holdfast.error": "\(advice)"]
        )
    }

    func writeAccepted() { if refusals.end() { logger.notice("etcd takes writes again") } }

    func watchIsSilent(_ member: Endpoint) {
        guard let heldBack = silences.admit() else { return }
        logger.warning(
            "A watch of etcd delivers no entries, so changes take seconds; if this repeats behind a proxy, restart it",
            metadata: ["etcd.member": "\(member)", "holdfast.unlogged": "\(heldBack)"]
        )
    }

    func watchEnded(_ member: Endpoint, _ reason: String) {
        logger.debug("A watch of etcd ended", metadata: ["etcd.member": "\(member)", "holdfast.error": "\(reason)"])
    }
}
#endif
