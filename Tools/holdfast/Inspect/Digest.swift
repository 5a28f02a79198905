import ArgumentParser
import Holdfast
import StoreTools
import TextFormats

struct Digest: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "digest",
        abstract: "Print a digest of a store's contents, which does not depend on the layout of its file.",
        discussion: """
            The digest covers every entry ever queued, positions, counters, limits, received identities, lost entries, \
            the controller and its history. It does not cover the store's identity, its blocks and its free space. So \
            a copy, a compacted store and a restored backup have the same digest, and so have two stores with the same \
            history. The store gets a full check first, and must be closed (otherwise exit code 75).

            Examples:
              holdfast digest ./store
              holdfast digest ./store --region eu-west-1 --format json
            """,
        shouldDisplay: false
    )

    @OptionGroup var argument: StoreArgument
    @Option(help: "Only the digest of this region.", completion: .regions, transform: regionArgument)
    var region: RegionID?
    @OptionGroup var format: FormatOption

    func run() throws {
        let store = try ClosedStore(argument.store, otherwise: ", or compare the output of 'holdfast queues' instead.")
        try store.checkIsWhole()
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
