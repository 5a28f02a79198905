import ArgumentParser
import HoldfastCore
import HoldfastStoreTools

struct Upgrade: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "upgrade",
        abstract: "Convert a store from an older format to the format of this program.",
        discussion: """
            Version 1 is the first format, so there is nothing to convert yet, and the command only compares the \
            versions. A store in a newer format is refused with exit code 78 and a message that gives both versions. \
            No process may have the store open.

            Example:
              holdfast upgrade ./store --yes
            """,
        shouldDisplay: false
    )

    @OptionGroup var argument: StoreArgument
    @Flag(help: "Apply the plan (default: print it).")
    var yes = false
    @OptionGroup var format: FormatOption

    func run() throws {
        let closed = try ClosedStore(argument.store, alternative: ", or see the store's format with 'holdfast info'.")
        try closed.reader.checkNoBackup()
        let superblock = try closed.reader.superblock()
        let (version, newest) = (UInt64(superblock.version), UInt64(Superblock.currentVersion))
        try format.forObject.print([
            Field("store", argument.store),
            Field("format", version, "\(version); this program's is \(newest)"), Field(json: "newest", newest),
            Field("steps", [String](), as: yes ? "done" : "to do", "nothing to do"), Field(json: "done", yes),
        ])
    }
}
