import Foundation
import TestSupport

/// A code block of a doc comment, or its compiled copy.
///
/// A copy is in any file of this folder, between the lines `// begin example` and `// end example`.
struct CommentExample {
    /// The path from the root of the package, and the number of the line that opens the block.
    let place: String
    /// What follows the opening delimiter, which is the language of a block in a doc comment.
    let language: String
    /// The lines, without the slashes and the indentation that they share with the opening delimiter.
    var lines: [String] = []

    /// The code blocks of all doc comments in the libraries.
    static func documented() throws -> [Self] { try blocks(in: "Sources", from: "/// ```", to: "/// ```") }

    /// The copies that the tests compile.
    static func compiled() throws -> [Self] {
        try blocks(in: "Tests/DocsTests", from: "// begin example", to: "// end example")
    }

    private static func blocks(in folder: String, from opening: String, to closing: String) throws -> [Self] {
        var blocks: [Self] = []
        let files = try FileManager.default.subpathsOfDirectory(atPath: Tool.source(folder).path)
        for file in files.sorted() where file.hasSuffix(".swift") {
            let text = try String(contentsOf: Tool.source("\(folder)/\(file)"), encoding: .utf8)
            // The number of characters to remove from each line; nil outside a block.
            var margin: Int?
            for (index, line) in text.components(separatedBy: "\n").enumerated() {
                let content = line.drop { $0 == " " }
                if let width = margin {
                    if content == closing {
                        margin = nil
                    } else {
                        blocks[blocks.count - 1].lines.append(String(line.dropFirst(width)))
                    }
                } else if content.hasPrefix(opening) {
                    margin = line.count - content.count + (opening.hasPrefix("/// ") ? 4 : 0)
                    let language = String(content.dropFirst(opening.count))
                    blocks.append(Self(place: "\(folder)/\(file):\(index + 1)", language: language))
                }
            }
        }
        return blocks
    }
}
