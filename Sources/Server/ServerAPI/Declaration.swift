package import Holdfast
internal import RaftApply
package import TextFormats

/// The deployment that `[deployment]` or `--deployment` declares, which a node creates if there is none.
package struct Declaration: Sendable, Equatable {
    /// The change that creates the deployment.
    package let change: DeploymentChange
    package let concealment: Concealment
    private let fields: JSON

    /// Parses the fields of a first `POST /configure`.
    package init(_ fields: JSON, concealment: Concealment) throws {
        change = try DeploymentChange(fields, changing: nil)
        try change.configuration.validate()
        (self.fields, self.concealment) = (fields, concealment)
    }

    package static func == (lhs: Self, rhs: Self) -> Bool { lhs.fields == rhs.fields }

    /// Lists the declared settings that the deployment does not have; nil if it has them all, or does not exist.
    ///
    /// Settings that the declaration does not name are not compared, because an operator may set them by other means.
    func differences(from stored: FailoverConfiguration?, _ queues: [QueueStatistics]) -> String? {
        guard let stored, let wanted = try? DeploymentChange(fields, changing: stored).configuration else { return nil }
        // The file has shorter names than the library.
        var differences = stored.differences(from: wanted).map { $0.replacing("Milliseconds ", with: "Ms ") }
        let others = queues.filter { change.limits(changing: $0.limits) != $0.limits }.map(\.region.rawValue)
        if !others.isEmpty { differences.append("other limits for \(others.joined(separator: ", "))") }
        return differences.isEmpty ? nil : concealment.applied(to: differences.joined(separator: "; "))
    }

    /// Compares the declaration with the newest state of the deployment.
    package func differences(on backend: any Backend) async throws(HoldfastError) -> String? {
        let view = try await backend.view(.linearizable)
        return differences(from: view.machine?.configuration, view.queues)
    }
}
