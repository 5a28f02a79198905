import ArgumentParser
import HoldfastCore

/// The option `--region` of a subcommand that acts on one region.
///
/// The region is also accepted as a positional argument, which the help does not show.
struct RegionOption: ParsableArguments {
    @Option(
        name: .customLong("region"),
        help: ArgumentHelp("The region.", valueName: "region"),
        completion: .regions,
        transform: regionArgument
    )
    private var option: RegionID?
    @Argument(
        help: ArgumentHelp(valueName: "region", visibility: .hidden),
        completion: .regions,
        transform: regionArgument
    )
    private var argument: RegionID?

    /// The region from `--region` or from the positional argument; nil if the command line has neither.
    var given: RegionID? { option ?? argument }

    func validate() throws {
        if let option, let argument, option != argument {
            throw ValidationError("Two regions are given, '\(argument)' and '\(option)'. Name one, with --region.")
        }
    }
}

/// A ``RegionOption`` that fails validation if the command line names no region.
struct RequiredRegion: ParsableArguments {
    @OptionGroup private var option: RegionOption

    var name: RegionID {
        guard let given = option.given else { preconditionFailure("the parser has not validated --region") }
        return given
    }

    func validate() throws {
        guard option.given != nil else { throw ValidationError("Missing expected argument '--region <region>'") }
    }
}

/// The repeatable option `--region`, which restricts a listing to the named regions; the default is all regions.
struct RegionFilter: ParsableArguments {
    @Option(
        name: .customLong("region"),
        help: ArgumentHelp("Only this region; can be repeated.", valueName: "region"),
        completion: .regions,
        transform: regionArgument
    )
    var names: [RegionID] = []

    func contains(_ region: RegionID) -> Bool { names.isEmpty || names.contains(region) }

    /// Throws `unknownRegion` if `--region` names a region that is not in `known`.
    func check(areAmong known: [RegionID], in store: String) throws(HoldfastError) {
        for name in names where !known.contains(name) { throw .unknownRegion(name).at(store) }
    }
}
