import Foundation

/// The links and headings of a Markdown file, outside its code blocks.
struct MarkdownPage {
    /// The targets of all links and images that are not URLs.
    private(set) var links: [String] = []
    /// The fragment that a git host generates for each heading.
    private(set) var anchors: Set<String> = []

    init(_ file: URL) throws {
        var isCode = false
        var prose = ""
        for line in try String(contentsOf: file, encoding: .utf8).split(separator: "\n") {
            if line.drop(while: \.isWhitespace).hasPrefix("```") { isCode.toggle() }
            guard !isCode else { continue }
            prose += line + "\n"
            guard line.hasPrefix("#") else { continue }
            let title = line.drop { $0 == "#" }.dropFirst().lowercased()
            anchors.insert(title.filter { $0.isLetter || $0.isNumber || " -_".contains($0) }.replacing(" ", with: "-"))
        }
        links = prose.matches(of: /\]\(([^)\s]+)\)/).map { String($0.output.1) }.filter { !$0.contains("://") }
    }
}
