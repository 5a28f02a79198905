import HoldfastCore
import HoldfastTextFormats

extension Diagnostics {
    /// The problems that ``checkContents()`` finds in the stored state, and explains with the tool's own commands.
    private static let storedProblems: Set<ProblemKind> = [
        .awaitsPrimary, .silent, .awaitsReadmission, .paused, .nearLimit, .deadLetters, .needsResync, .database,
        .rowsDiffer, .primaryBlocked,
    ]

    /// The problems with which a node accepts no appends, and their exit codes; all others are warnings.
    private static let failures: [ProblemKind: ExitStatus] = [
        .logUnreachable: .inUse, .logRejectsWrites: .inUse, .noDeployment: .other, .storeUnusable: .ioFailed,
        .diskFull: .other,
    ]

    /// Checks the node at a URL: reports every problem of its status, and examines its store if that can be read.
    mutating func checkNode() throws {
        let node = try RemoteNode(store)
        let problems: [(kind: ProblemKind?, fields: JSONFields)]
        do throws(HoldfastError) {
            problems = try node.problems().map { (ProblemKind(rawValue: (try? $0.required("kind")) ?? ""), $0) }
        } catch {
            // If something other than a current node has responded, the error of a read explains that better.
            if error.status != .inUse { _ = try node.owner() }
            throw error
        }
        addFinding(
            .ok,
            check: "node",
            message: "The node responds. To check its files, run 'holdfast doctor' on its machine."
        )
        let unreadable: [ProblemKind?] = [.logUnreachable, .noDeployment, .storeUnusable, .diskStalled]
        let isReadable = !problems.contains { unreadable.contains($0.kind) }
        if isReadable {
            holder = (try? node.owner()).map(Advice.owner)
            checkContents()
        }
        let wasRead = isReadable && !results.contains { $0.check == "data file" && $0.verdict == .fail }
        for (kind, fields) in problems {
            if wasRead, let kind, Self.storedProblems.contains(kind) { continue }
            let failure = kind.flatMap { Self.failures[$0] }
            let action = (try fields.optional("isCommand") == true ? "Run: " : "Next: ")
            addFinding(
                failure == nil ? .warn : .fail,
                check: try fields.optional("kind") ?? "status",
                message: try fields.required("problem"),
                action: action + (try fields.required("next", String.self)),
                status: failure ?? .other
            )
        }
    }
}
