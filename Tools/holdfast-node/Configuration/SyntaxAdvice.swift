#if Server
import HoldfastTextFormats

/// Names the likely cause of a TOML syntax error.
///
/// Neither the line nor the parser's message is shown, because both can contain a secret.
enum SyntaxAdvice {
    static func cause(inLine number: Int, of text: String, _ message: String) -> String {
        let lines = text.split(separator: "\n", omittingEmptySubsequences: false)
        let line = lines.indices.contains(number - 1) ? String(lines[number - 1]) : ""
        // What is inside a complete string or a comment is rarely the cause.
        let bare = line.replacing(#/"[^"]*"|'[^']*'|\#.*/#) { $0.output.hasPrefix("#") ? "" : "_" }.trimmingWhitespace
        func has(_ parts: String...) -> Bool { parts.contains { bare.contains($0) } }
        let causes: [(applies: Bool, text: String)] = [
            (line.utf8.contains(0), "it contains a NUL byte"),
            (has("<<<<<<<", "=======", ">>>>>>>"), "it is a marker of a merge conflict; resolve the conflict"),
            (has("“", "”", "„", "‘", "’"), "it has typographic quotation marks; use straight ones"),
            (message.contains("redefine"), "this key or table is defined twice; remove one of the two"),
            (has("\"", "'"), "a quotation mark is missing"),
            (has("$", "{{", "{%", "<"), "it has a placeholder; fill it in, or use ${NAME} inside a quoted value"),
            (message.contains("escape") || line.contains("\\"), "it has a backslash; put the value in single quotes"),
            (
                !bare.allSatisfy(\.isASCII),
                "it has a character outside quotes that is not ASCII, such as a no-break space"
            ),
            (bare.hasPrefix("//") || bare.hasPrefix(";"), "a comment must begin with #"),
            (message.contains("array"), "a list in or above this line lacks a comma or its closing ]"),
            (bare.hasPrefix("["), "it is not a table header such as [regions.eu]"),
            (message.contains("inline table"), "write { Name = \"value\" } on one line, without a final comma"),
            (!has("="), "it is not of the form key = \"value\""),
        ]
        return causes.first(where: \.applies)?.text ?? "write one key = value on each line, and put text in quotes"
    }
}
#endif
