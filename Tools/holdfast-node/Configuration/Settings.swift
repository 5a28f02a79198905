#if Server
import HTTPTransport
import Holdfast
import Platform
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
    var deployment: DeploymentChange?

    private static var files: [String: WritableKeyPath<Receiver, String?>] {
        [
            "headers-file": \.headersPath, "authority": \.tls.authorityPath, "certificate": \.tls.certificatePath,
            "key": \.tls.privateKeyPath,
        ]
    }

    /// Adds the settings of a file, whose paths are relative to `directory`.
    func adding(_ document: JSON, in directory: String) throws(Mistake) -> Self {
        var all = self
        let tables = try Self.table(try Self.expanded(document, at: []), at: [], keys: ["regions", "deployment"])
        let regions = try Self.table(tables["regions"] ?? .object([]), at: ["regions"])
        for (name, table) in regions.sorted(by: { $0.key < $1.key }) {
            let path = ["regions", name]
            guard let region = RegionID(utf8: name.utf8) else {
                throw Mistake(path, "'\(name)' is not a region name: use 1 to 63 characters from A-Z a-z 0-9 . _ -")
            }
            guard receivers[region] == nil else {
                throw Mistake(path, "region '\(name)' is also given with --region; define it in only one place")
            }
            all.receivers[region] = try Self.receiver(table, at: path, in: directory)
        }
        if let table = tables["deployment"] {
            guard deployment == nil else { throw Mistake(["deployment"], "--deployment is given too; use only one") }
            all.deployment = try Self.deployment(table)
        }
        return all
    }

    /// Parses `[deployment]`, which has the fields of the first `POST /configure`.
    static func deployment(_ json: JSON) throws(Mistake) -> DeploymentChange {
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
            let change = try DeploymentChange(json, changing: nil)
            try change.configuration.validate()
            return change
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

    // MARK: Environment variables

    /// Replaces each `${NAME}` in a string value with that environment variable, and each `$${` with `${`.
    ///
    /// This follows the parsing, so a variable's content cannot change the structure of the document.
    private static func expanded(_ json: JSON, at path: [String]) throws(Mistake) -> JSON {
        switch json {
        case .object(let fields):
            return .object(
                try fields.map { (field) throws(Mistake) in (field.0, try expanded(field.1, at: path + [field.0])) }
            )
        case .array(let values):
            return .array(try values.map { (value) throws(Mistake) in try expanded(value, at: path) })
        case .string(let text) where text.utf8.contains(UInt8(ascii: "$")):
            var (result, rest) = ("", text[...])
            while let match = rest.firstMatch(of: #/\$\$\{|\$\{([A-Za-z_][A-Za-z0-9_]*)(:[^}]*)?\}/#) {
                guard match.output.2 == nil else {
                    throw Mistake(path, "write a variable as ${NAME}, without a prefix or a default")
                }
                result += rest[..<match.range.lowerBound]
                if let name = match.output.1 { result += try variable(String(name), at: path) } else { result += "${" }
                rest = rest[match.range.upperBound...]
            }
            return .string(result + rest)
        default: return json
        }
    }

    private static func variable(_ name: String, at path: [String]) throws(Mistake) -> String {
        // A secret that was made from a file often ends with a line feed.
        guard let value = System.variable(name)?.trimmingWhitespace, !value.isEmpty else {
            throw Mistake(
                path,
                "the environment variable \(name) is empty or not set; set it, or write $${ for a literal ${"
            )
        }
        return value
    }
}
#endif
