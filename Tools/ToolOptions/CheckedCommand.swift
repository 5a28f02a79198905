package import ArgumentParser
private import HoldfastTextFormats

extension ParsableCommand {
    /// Parses the arguments of a program, with the checks that the parser lacks.
    package static func checkedCommand(in arguments: [String]) throws -> any ParsableCommand {
        // The parser would take a PEM text for an option, and quote it in its error.
        for (option, word) in zip([""] + arguments, arguments.prefix { $0 != "--" }) where word.hasPrefix("-----") {
            let place = option.wholeMatch(of: #/--[a-z-]+/#) == nil ? "An argument" : "The value of \(option)"
            throw ValidationError(
                "\(place) looks like the content of a PEM file. Give the file's path, or use --OPTION=VALUE for a value "
                    + "that begins with dashes."
            )
        }
        let command = try parseAsRoot(arguments)
        try command.checkRepeatedOptions(in: arguments)
        return command
    }

    /// Throws if a single-value option is repeated with different values, of which the parser would keep only the last.
    ///
    /// `arguments`: The command line from which this command was parsed.
    package func checkRepeatedOptions(in arguments: [String]) throws(ValidationError) {
        // ArgumentParser never accepts a separate word that starts with `--` as an option's value, so every such word
        // before the `--` terminator is an option name.
        let words = arguments.prefix { $0 != "--" }
        var values: [String: Set<Substring>] = [:]
        for (word, next) in zip(words, words.dropFirst() + [""]) where word.hasPrefix("--") {
            let parts = word.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false)
            values[String(parts[0].dropFirst(2)), default: []].insert(parts.count == 2 ? parts[1] : next[...])
        }
        let repeated = values.filter { $0.value.count > 1 }.keys.sorted()
        guard !repeated.isEmpty else { return }
        if let name = repeated.first(where: Self.singleValueOptions.contains) {
            throw ValidationError(
                "--\(name) is given more than once, but this command takes only one value. Nothing was done. Give "
                    + "it once, or run the command once for each value."
            )
        }
    }

    /// The names of the options that cannot be repeated, from the parser's description of the command.
    private static var singleValueOptions: [String] {
        let description = try? JSON(parsing: Array(_dumpHelp().utf8))
        guard case .array(let arguments)? = description?.members?["command"]?.members?["arguments"] else { return [] }
        return arguments.compactMap(\.members).flatMap { argument -> [String] in
            guard argument["kind"]?.stringValue == "option", argument["isRepeating"]?.boolValue != true,
                case .array(let names)? = argument["names"]
            else { return [] }
            return names.compactMap { $0.members?["name"]?.stringValue }
        }
    }
}
