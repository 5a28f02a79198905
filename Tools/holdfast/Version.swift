import ArgumentParser
import HoldfastCore
import HoldfastLMDB
import HoldfastToolOptions
import HoldfastZstd
import ReplayFormat

struct Version: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "version",
        abstract: "Print the versions of the tool, the format and the libraries.",
        discussion: """
            Example:
              holdfast version --format json
            """
    )

    @OptionGroup var format: FormatOption

    func run() throws {
        try format.forObject.print([
            Field("holdfast", programVersion), Field("format", UInt64(Superblock.currentVersion)),
            Field("lmdb", HoldfastLMDB.Environment.version), Field("zstd", FrameCodec.version),
            Field("swift", Self.swift),
        ])
    }

    /// The compiler's version, as precisely as conditional compilation can determine it.
    private static var swift: String {
        #if compiler(>=6.4)
        "6.4 or later"
        #else
        "6.3"
        #endif
    }
}
