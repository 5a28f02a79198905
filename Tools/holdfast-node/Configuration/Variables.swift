#if Server
import HoldfastPlatform
import HoldfastServerAPI
import HoldfastTextFormats
import HoldfastServerCore

/// Expands the environment variables in a table of the configuration file, and remembers which ones it has used.
struct Variables {
    private(set) var names: Set<String> = []

    /// Replaces each `${NAME}` in a string value with that environment variable, and each `$${` with `${`.
    ///
    /// This follows the parsing, so a variable's content cannot change the structure of the document.
    mutating func expand(_ json: JSON, at path: [String]) throws(Settings.Mistake) -> JSON {
        switch json {
        case .object(let fields):
            var expanded: [(String, JSON)] = []
            for (key, value) in fields { expanded.append((key, try expand(value, at: path + [key]))) }
            return .object(expanded)
        case .array(let values):
            return .array(try values.map { (value) throws(Settings.Mistake) in try expand(value, at: path) })
        case .string(let text) where text.utf8.contains(UInt8(ascii: "$")):
            var (result, rest) = ("", text[...])
            while let match = rest.firstMatch(of: #/\$\$\{|\$\{([A-Za-z_][A-Za-z0-9_]*)(:[^}]*)?\}/#) {
                guard match.output.2 == nil else {
                    throw Settings.Mistake(path, "write a variable as ${NAME}, without a prefix or a default")
                }
                result += rest[..<match.range.lowerBound]
                if let name = match.output.1 { result += try value(of: String(name), at: path) } else { result += "${" }
                rest = rest[match.range.upperBound...]
            }
            return .string(result + rest)
        default: return json
        }
    }

    private mutating func value(of name: String, at path: [String]) throws(Settings.Mistake) -> String {
        // A secret that was made from a file often ends with a line feed.
        guard let value = System.variable(name)?.trimmingWhitespace, !value.isEmpty else {
            throw Settings.Mistake(
                path,
                "the environment variable \(name) is empty or not set; set it, or write $${ for a literal ${"
            )
        }
        names.insert(name)
        return value
    }
}
#endif
