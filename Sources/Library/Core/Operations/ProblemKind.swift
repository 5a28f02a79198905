/// The kinds of problems that a node's status can show.
///
/// Every problem has a kind. The metric `holdfast_problems` and `holdfast doctor URL` are derived from the status's
/// list, so a new problem reaches both without further code.
package enum ProblemKind: String, CaseIterable, Sendable {
    // The replicas and their log.
    case logUnreachable, logRejectsWrites, etcdMember, etcdQuota
    case noLeader, replicaSilent, replicaUnreachable, needsSnapshot, clock, urlsDiffer
    // The deployment.
    case noDeployment, declaration, awaitsPrimary, backlog, totalLimit
    // The node.
    case starting, storeUnusable, diskFull, diskLow, diskStalled, exposed, credentials, configuration, certificate
    // A region.
    case silent, awaitsReadmission, paused, noAddress, sendsFail, nearLimit, deadLetters, deadLetterSpace, needsResync
    // A region's database, under write-ahead replication.
    case database, rowsDiffer, primaryBlocked

    /// The fraction of a limit from which its use is a problem.
    package static let limitUseMax = 0.8
}
