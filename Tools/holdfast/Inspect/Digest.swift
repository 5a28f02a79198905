import ArgumentParser
import HoldfastCore
import HoldfastStoreTools
import HoldfastTextFormats

struct Digest: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "digest",
        abstract: "Print a digest of a store's contents, which does not depend on the layout of its file.",
        discussion: """
            The digest covers every entry that was ever queued, the positions, counters and limits, the identities of \
            accepted writes, the lost entries, and the controller's state and history. It does not cover the store's \
            identity, the division of entries into blocks, or free space. A copy, a compacted store and a backup \
            therefore have the same digest, as do two stores with the same history. A restored store differs if the \
            restore marked regions as needing a resynchronisation. The command runs a full check first, and exits with \
            code 75 if another process has the store open.

            Examples:
              holdfast digest ./store
              holdfast digest ./store --region eu-west-1 --format json
            """,
        shouldDisplay: false
    )

    @OptionGroup var argument: StoreArgument
    @Option(help: "Print only the digest of this region.", completion: .regions, transform: regionArgument)
    var region: RegionID?
    @OptionGroup var format: FormatOption

    func run() throws {
        let store = try ClosedStore(
            argument.store,
            alternative: ", or compare the output of 'holdfast queues' instead."
        )
        try store.checkIntegrity()
        let digest = try store.reader.withSnapshot { (view) throws(HoldfastError) in try StoreDigest(view) }
        guard let region else {
            let regions = digest.regions.map { Field(text: $0.region.rawValue, $0.digest.text) }
            let parts = digest.regions.map { JSON.object(fields($0).members) }
            return try format.forObject.print(
                [Field("digest", digest.whole.text)] + regions + [Field(json: "regions", parts)]
            )
        }
        guard let part = digest.regions.first(where: { $0.region == region }) else {
            throw HoldfastError.unknownRegion(region).at(argument.store)
        }
        try format.forObject.print(fields(part))
    }

    private func fields(_ part: StoreDigest.Region) -> [Field] {
        [
            Field("region", part.region), Field("digest", part.digest.text), Field("chain", part.row.chain.text),
            Field("headPosition", part.row.headPosition, as: "head position"),
            Field("nextPosition", part.row.nextPosition, as: "next position"),
        ]
    }
}
