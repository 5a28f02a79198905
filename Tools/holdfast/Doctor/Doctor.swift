import ArgumentParser
import HoldfastCore
import HoldfastPlatform

struct Doctor: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "doctor",
        abstract: "Diagnose a store, its disk and its settings, and suggest fixes.",
        discussion: """
            This changes nothing, takes no lock, and works while another process has the store open. It verifies all \
            data, like 'holdfast check --level full'. The exit code is 0 unless a check fails. Given the URL of a \
            node, it checks the regions, and reports every problem of the node's status. Given the directory of a \
            replica or a plug, it fails if that member has stopped or has ignored a restore, and warns if it has no \
            quorum, or if an upgrade is incomplete.

            Entries dropped by a limit and dead letters discarded with 'dlq drop' both count as dropped; 'holdfast \
            lost' lists them with the reason.

            Example:
              holdfast doctor ./store
            """
    )

    @OptionGroup var argument: StorePath
    @OptionGroup var format: FormatOption

    func run() throws {
        let member = MemberState(StoreLocation(argument.given), argument.waitForReplica())
        let store = argument.store
        let isRemote = RemoteNode.isURL(store)
        guard isRemote || FileSystem.exists(store + "/data.mdb") else {
            throw HoldfastError(code: .notFound, message: "'\(store)/data.mdb' does not exist.").at(store)
        }
        var examination = Diagnostics(store: store)
        if isRemote {
            try examination.checkNode()
        } else {
            if let member {
                examination.checkMember(member)
                examination.checkRestore(in: StoreLocation(argument.given))
            }
            examination.checkEnvironment()
            examination.checkContents()
        }
        let printer = ListPrinter(format.forList)
        for result in examination.results {
            let advised = result.message + (result.action.map { " \($0)" } ?? "")
            try printer.row([
                Field(json: "check", result.check), Field(verdict: "verdict", result.verdict.rawValue),
                Field(text: "check", result.check), Field("message", result.message, as: "finding", advised),
                Field(json: "action", result.action).unlessNull,
            ])
        }
        try printer.end(empty: "")
        if let failed = examination.results.first(where: { $0.verdict == .fail }) { throw failed.status.exitCode }
    }
}
