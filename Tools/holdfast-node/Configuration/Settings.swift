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

    private static var files: [String: WritableKeyPath<Receiver, String?>] {
        [
            "headers-file": \.headersPath, "authority": \.tls.authorityPath, "certificate": \.tls.certificatePath,
            "key": \.tls.privateKeyPath,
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
            let receiver = try all.expanding(table, at: path) { (expanded, concealment) throws(Mistake) in
                var receiver = try Self.receiver(expanded, at: path, in: directory)
                receiver.concealment = concealment
                receiver.concealment.add(receiver.address, writtenAs: table.members?["url"]?.stringValue ?? "")
                return receiver
            }
            all.receivers[region] = receiver
        }
        if let table = tables["deployment"] {
            guard deployment == nil else { throw Mistake(["deployment"], "--deployment is given too; use only one") }
            all.deployment = try all.expanding(table, at: ["deployment"], for: Self.deployment)
        }
        return all
    }

    /// Expands the variables of a table and parses it; a mistake shows the file's text, and never the expansion.
    private mutating func expanding<Value>(
        _ table: JSON,
        at path: [String],
        for parse: (JSON, Concealment) throws(Mistake) -> Value
    ) throws(Mistake) -> Value {
        var used = Variables()
        let expanded = try used.expand(table, at: path)
        variables.formUnion(used.names)
        do throws(Mistake) { return try parse(expanded, used.concealment) } catch {
            throw Mistake(error.path, used.concealment.applied(to: error.text))
        }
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
    static func deployment(_ json: JSON, _ concealment: Concealment) throws(Mistake) -> Declaration {
        let path = ["deployment"]
        let keys = DeploymentChange.members.filter { !["force", "add", "remove"].contains($0) }
        let fields = try table(json, at: path, keys: keys)
        var key: String?
        do {
            // Try each field by itself first, so that an error has the line of its field.
            let sample = FailoverConfiguration(local: "sample", regions: ["sample"])
            for (name, value) in fields.sorted(by: { $0.key < $1.key }) {
                key = name
                guard !value.isNull else { throw JSONError("\"\(name)\" cannot be a fraction or a date.") }
                _ = try DeploymentChange(.object([(name, value)]), changing: sample)
            }
            key = nil
            return try Declaration(json, concealment: concealment)
        } catch let error as FailoverError {
            throw Mistake(path + fields.keys.filter { $0 == error.field }, error.message)
        } catch {
            throw Mistake(path + fields.keys.filter { $0 == key }, "\(error)")
        }
    }

    /// Parses one `[regions.NAME]`.
    private static func receiver(_ json: JSON, at path: [String], in directory: String) throws(Mistake) -> Receiver {
        let fields = try table(json, at: path, keys: ["url", "headers"] + files.keys.sorted())
        func string(_ key: String) throws(Mistake) -> String? {
            guard let value = fields[key] else { return nil }
            guard let text = value.stringValue else { throw Mistake(path + [key], "'\(key)' must be text in quotes") }
            return text
        }
        guard let url = try string("url") else { throw Mistake(path, "[\(path.joined(separator: "."))] has no 'url'") }
        var receiver: Receiver
        do throws(HTTPAddress.Fault) { receiver = Receiver(try HTTPAddress(url)) } catch {
            throw Mistake(path + ["url"], "'url' cannot be used: \(error)")
        }
        for (key, property) in files.sorted(by: { $0.key < $1.key }) {
            receiver[keyPath: property] = try string(key).map { $0.hasPrefix("/") ? $0 : "\(directory)/\($0)" }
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
            let named = files.filter { file in
                receiver[keyPath: file.value].map { error.description.contains("'\($0)'") } ?? false
            }
            throw Mistake(path + named.keys.sorted().prefix(1), error.description)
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
