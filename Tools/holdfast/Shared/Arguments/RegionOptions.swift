import ArgumentParser
import Holdfast

/// The option `--region` of a subcommand that is about one region, which earlier releases took as an argument.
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

    /// Nil if the command line names no region.
    var given: RegionID? { option ?? argument }

    func validate() throws {
        if let option, let argument, option != argument {
            throw ValidationError("Two regions are given, '\(argument)' and '\(option)'. Name one, with --region.")
        }
    }
}

/// The same option where it is required.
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

/// The option `--region` of a subcommand that lists something of all regions by default.
struct RegionFilter: ParsableArguments {
    @Option(
        name: .customLong("region"),
        help: ArgumentHelp("Only this region; can be repeated.", valueName: "region"),
        completion: .regions,
        transform: regionArgument
    )
    var names: [RegionID] = []

    func contains(_ region: RegionID) -> Bool { names.isEmpty || names.contains(region) }

    /// Refuses a region that is not among those of the store.
    func check(_ known: [RegionID], _ store: String) throws(HoldfastError) {
        for name in names where !known.contains(name) { throw .unknownRegion(name).at(store) }
    }
}
