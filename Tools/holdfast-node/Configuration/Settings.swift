#if Server
import HTTPTransport
import Holdfast
import ServerAPI
import TextFormats

/// The receivers and the first deployment, from the command line and the configuration file.
struct Settings: Sendable {
    /// A setting that cannot be used.
    struct Mistake: Error, Equatable {
        /// The components of the key, by which its line is found.
        var path: [String]
        /// The cause, which quotes no URL and no header, because they can be secret.
        var text: String

        init(_ path: [String], _ text: String) { (self.path, self.text) = (path, text) }
    }

    var receivers: [RegionID: Receiver] = [:]
    /// The deployment to create if there is none.
    var deployment: Declaration?
    /// The environment variables that the file uses.
    private(set) var variables: Set<String> = []

    private typealias FileKey = (
        name: String, path: WritableKeyPath<Receiver, String?>, setting: WritableKeyPath<Receiver, FileSetting>
    )

    /// The keys that name files.
    private static var files: [FileKey] {
        [
            ("authority", \.tls.authorityPath, \.tls.settings.authority),
            ("certificate", \.tls.certificatePath, \.tls.settings.certificate),
            ("headers-file", \.headersPath, \.headersSetting), ("key", \.tls.privateKeyPath, \.tls.settings.key),
        ]
    }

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
            let expanded = try all.expand(table, at: path)
            all.receivers[region] = try Self.receiver(expanded, written: table, at: path, in: directory)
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
        func mistake(in field: String?, _ cause: String) -> Mistake {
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
            throw mistake(in: error.field, error.message)
        } catch {
            throw mistake(in: key, "\(error)")
        }
    }

    /// Parses one `[regions.NAME]`; `written` is the same table before its variables were expanded.
    private static func receiver(_ json: JSON, written: JSON, at path: [String], in directory: String) throws(Mistake)
        -> Receiver
    {
        let fields = try table(json, at: path, keys: ["url", "headers"] + files.map(\.name))
        func string(_ key: String) throws(Mistake) -> String? {
            guard let value = fields[key] else { return nil }
            guard let text = value.stringValue else { throw Mistake(path + [key], "'\(key)' must be text in quotes") }
            return text
        }
        func unexpanded(_ key: String) -> String? {
            written.members?[key].flatMap { $0 == fields[key] ? nil : $0.stringValue }
        }
        guard let url = try string("url") else { throw Mistake(path, "[\(path.joined(separator: "."))] has no 'url'") }
        var receiver: Receiver
        do throws(HTTPAddress.Fault) { receiver = Receiver(try HTTPAddress(url)) } catch {
            throw Mistake(path + ["url"], "'url' cannot be used: \(error)")
        }
        receiver.address.written = unexpanded("url")
        for file in files {
            receiver[keyPath: file.path] = try string(file.name).map { $0.hasPrefix("/") ? $0 : "\(directory)/\($0)" }
            receiver[keyPath: file.setting] = FileSetting("the setting '\(file.name)'", written: unexpanded(file.name))
        }
        guard case .object(let headers) = fields["headers"] ?? .object([]) else {
            throw Mistake(path + ["headers"], "'headers' must be a table; for a file of headers, use 'headers-file'")
        }
        for (name, value) in headers {
            guard let text = value.stringValue, HTTPHeader.isValid(name, text) else {
                throw Mistake(path + ["headers", name], "a header must have a valid name, and one line of text")
            }
            receiver.headers[name] = text
        }
        do throws(TextFile.Fault) { try receiver.checkFiles() } catch {
            let named = files.filter { error.description.contains(receiver[keyPath: $0.setting].name) }
            throw Mistake(path + named.map(\.name).prefix(1), error.description)
        }
        return receiver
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
