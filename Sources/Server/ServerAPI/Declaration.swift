package import HoldfastCore
package import HoldfastTextFormats
internal import RaftApply

/// The deployment that `[deployment]` or `--deployment` declares, which a node creates if there is none.
package struct Declaration: Sendable, Equatable {
    /// The change that creates the deployment.
    package let change: DeploymentChange
    private let fields: JSON
    /// The fields before their variables were expanded, which is how messages show them.
    private let written: [String: JSON]

    /// Parses the fields of a first `POST /configure`.
    package init(_ fields: JSON, written: JSON) throws {
        change = try DeploymentChange(fields, changing: nil)
        try change.configuration.validate()
        (self.fields, self.written) = (fields, written.members ?? [:])
    }

    /// The value of a setting, as the operator has written it.
    package func text(of setting: String) -> String { Self.text(written[setting]) }

    private static func text(_ value: JSON?) -> String {
        guard let value, !value.isNull, value.elements?.isEmpty != true else { return "none" }
        guard let elements = value.elements else { return printable(value.stringValue ?? value.line) }
        return elements.map(text).joined(separator: elements[0].elements == nil ? "," : ";")
    }

    package static func == (lhs: Self, rhs: Self) -> Bool { lhs.fields == rhs.fields }

    /// Lists the declared settings that the deployment does not have; nil if it has them all, or does not exist.
    ///
    /// Settings that the declaration does not name are not compared, because an operator may set them by other means.
    func differences(from stored: FailoverConfiguration?, _ queues: [QueueStatistics]) -> String? {
        guard let stored, let wanted = try? DeploymentChange(fields, changing: stored).configuration else { return nil }
        let (has, wants) = (stored.json.members ?? [:], wanted.json.members ?? [:])
        var differences = written.keys.sorted().filter { has[$0] != wants[$0] }.map {
            "\($0) \(Self.text(has[$0])), not \(text(of: $0))"
        }
        let others = queues.filter { change.limits(changing: $0.limits) != $0.limits }.map(\.region.rawValue)
        if !others.isEmpty { differences.append("other limits for \(others.joined(separator: ", "))") }
        return differences.isEmpty ? nil : differences.joined(separator: "; ")
    }

    /// Compares the declaration with the newest state of the deployment.
    package func differences(on backend: any Backend) async throws(HoldfastError) -> String? {
        let view = try await backend.view(.linearizable)
        return differences(from: view.machine?.configuration, view.queues)
    }
}
