#if Server
import HoldfastCore
import HoldfastServerAPI
import HoldfastTextFormats

/// The receivers and the first deployment, from the command line and the configuration file.
struct Settings: Sendable {
    typealias Mistake = SettingMistake

    var receivers: [RegionID: Receiver] = [:]
    /// The deployment to create if there is none.
    var deployment: Declaration?
    /// The environment variables that the file uses.
    private(set) var variables: Set<String> = []

    /// Adds the settings of a file, whose paths are relative to `directory`.
    func adding(_ document: JSON, in directory: String) throws(Mistake) -> Self {
        var all = self
        let tables = try Self.table(document, at: [], keys: ["regions", "deployment"])
        let regions = try Self.table(tables["regions"] ?? .object([]), at: ["regions"])
        for (name, table) in regions.sorted(by: { $0.key < $1.key }) {
            let path = ["regions", name]
            guard let region = RegionID(utf8: name.utf8) else {
                throw Mistake(path, "'\(name)' is not a region name: use 1 to 63 characters from A-Z a-z 0-9 . _ -")
            }
            guard receivers[region] == nil else {
                throw Mistake(path, "region '\(name)' is also given with --region; define it in only one place")
            }
            try Self.checkQuotes(ofRegion: name, table)
            let fields = try Self.table(try all.expand(table, at: path), at: path, keys: Receiver.settingKeys)
            all.receivers[region] = try Receiver.parse(fields, written: table, at: path, in: directory)
        }
        if let table = tables["deployment"] {
            guard deployment == nil else { throw Mistake(["deployment"], "--deployment is given too; use only one") }
            all.deployment = try Self.deployment(try all.expand(table, at: ["deployment"]), written: table)
        }
        return all
    }

    /// Expands the variables of a table.
    ///
    /// Any of them may hold a secret, so no message may quote the result.
    private mutating func expand(_ table: JSON, at path: [String]) throws(Mistake) -> JSON {
        var used = Variables()
        let expanded = try used.expand(table, at: path)
        variables.formUnion(used.names)
        return expanded
    }

    /// Throws if the table of a region contains that of another: TOML reads `[regions.eu.west]` as `west` inside `eu`.
    private static func checkQuotes(ofRegion name: String, _ table: JSON, below keys: [String] = []) throws(Mistake) {
        guard case .object(let fields) = table else { return }
        guard keys.isEmpty || table.members?["url"] == nil else {
            let dotted = ([name] + keys).joined(separator: ".")
            throw Mistake(["regions", name] + keys, "a name with a dot needs quotes; write [regions.\"\(dotted)\"]")
        }
        // A header may have the name "url".
        for (key, value) in fields where key != "headers" || table.members?["url"] == nil {
            try checkQuotes(ofRegion: name, value, below: keys + [key])
        }
    }

    /// Parses `[deployment]`, which has the fields of the first `POST /configure`.
    ///
    /// `written` is the same table before its variables were expanded.
    static func deployment(_ json: JSON, written: JSON) throws(Mistake) -> Declaration {
        let path = ["deployment"]
        let fields = try table(json, at: path, keys: DeploymentChange.creationMembers)
        var key: String?
        /// The library's messages quote values, so they cannot be used for a field that has a variable.
        func settingError(in field: String?, _ cause: String) -> Mistake {
            let path = path + fields.keys.filter { $0 == field }
            guard let field, let text = written.members?[field], text != fields[field] else {
                return Mistake(path, cause)
            }
            return Mistake(
                path,
                "\(field) = \(text.line) is invalid once its variables are expanded. Only names "
                    + "of regions can come from variables. Each has 1 to 63 characters from A-Z a-z 0-9 . _ -, and "
                    + "must occur once in 'regions'"
            )
        }
        do {
            // Try each field by itself first, so that an error has the line of its field.
            let sample = FailoverConfiguration(local: "sample", regions: ["sample"])
            for (name, value) in fields.sorted(by: { $0.key < $1.key }) {
                key = name
                guard !value.isNull else { throw JSONError("\"\(name)\" cannot be a fraction or a date.") }
                _ = try DeploymentChange(.object([(name, value)]), changing: sample)
            }
            key = nil
            return try Declaration(json, written: written)
        } catch let error as FailoverError {
            throw settingError(in: error.field, error.message)
        } catch {
            throw settingError(in: key, "\(error)")
        }
    }

    /// The entries of a table, which may have only the given `keys`.
    private static func table(_ json: JSON, at path: [String], keys: [String]? = nil) throws(Mistake) -> [String: JSON]
    {
        guard let entries = json.members else {
            let header = path.first == "deployment" ? "[deployment]" : "[regions.NAME]"
            throw Mistake(path, "'\(path.joined(separator: "."))' is not a table; write the header \(header)")
        }
        guard let keys, let unknown = entries.keys.filter({ !keys.contains($0) }).min() else { return entries }
        let valid = keys.map { "'\($0)'" }.joined(separator: ", ")
        let advice = path.isEmpty ? "the tables are [regions.NAME] and [deployment]" : "the valid keys are \(valid)"
        throw Mistake(path + [unknown], "the key '\(unknown)' is unknown; \(advice)")
    }
}
#endif
