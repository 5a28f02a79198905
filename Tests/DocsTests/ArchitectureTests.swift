import Foundation
import TestSupport
import Testing

@Suite("The article Architecture", .throttled) struct ArchitectureTests {
    private let article: String
    /// The names of all Swift files and articles, by their paths.
    private let files: [String: String]

    init() throws {
        let path = "Documentation/Internals/Architecture.md"
        article = try String(contentsOf: Tool.source(path), encoding: .utf8)
        var files: [String: String] = [:]
        for folder in ["Sources", "Tools", "Tests", "Documentation"] {
            for file in try FileManager.default.subpathsOfDirectory(atPath: Tool.source(folder).path) {
                files["\(folder)/\(file)"] = URL(fileURLWithPath: file).lastPathComponent
            }
        }
        self.files = files
    }

    @Test("every file that the article names exists") func names() throws {
        let known = Set(files.values)
        let named = article.matches(of: /`([\w+]+\.(?:swift|md))`/).map { String($0.output.1) }
        #expect(named.count > 10)
        for name in named { #expect(known.contains(name), "there is no \(name)") }
        // The pictures name files without their ending.
        let pictures = article.components(separatedBy: "```").enumerated().filter { $0.offset % 2 == 1 }.map(\.element)
        #expect(pictures.count == 4)
        for name in pictures.filter({ $0.hasPrefix("text") }).flatMap({ $0.matches(of: /\b[A-Z]\w{2,}/) }) {
            #expect(article.contains("`\(name.output)`"), "there is no module \(name.output)")
        }
        for picture in pictures where !picture.hasPrefix("text") {
            let types = picture.matches(of: /\b[A-Z][a-z]+(?:\+?[A-Z][a-z]+)*\b/).map { String($0.output) }
            #expect(types.count > 6)
            for name in types { #expect(known.contains("\(name).swift"), "there is no \(name).swift") }
        }
    }

    @Test("each module imports only modules above it in the table") func modules() throws {
        let start = try #require(article.range(of: "| module | folder | job |\n|---|---|---|\n"))
        let rows = article[start.upperBound...].split(separator: "\n", omittingEmptySubsequences: false)
            .prefix { $0.hasPrefix("|") }
        let layers = rows.map { row in
            (row.split(separator: "|").first ?? "").matches(of: /`(\w+)`/).map { Self.unprefixed($0.output.1) }
        }
        // The modules of C libraries have no Swift files.
        let sources = files.keys.filter { $0.hasPrefix("Sources/") && $0.hasSuffix(".swift") }
        #expect(Set(layers.joined()) == Set(sources.map(Self.module)))
        for path in sources {
            let own = try #require(layers.firstIndex { $0.contains(Self.module(path)) }, "\(path)")
            let text = try String(contentsOf: Tool.source(path), encoding: .utf8)
            for match in text.matches(of: /(?m)^(?:[@\w]+ )*import (\w+)/) {
                let layer = layers.firstIndex { $0.contains(Self.unprefixed(match.output.1)) }
                #expect(layer ?? 0 <= own, "\(path) imports \(match.output.1)")
            }
        }
    }

    @Test("the plug and the programs import only the library's core, and the C library no routes") func uses() throws {
        let beyondCore: Set = ["Holdfast", "HoldfastReceiver", "HoldfastDatabase"]
        var imports: [String: Set<String>] = [:]
        for path in files.keys where path.hasSuffix(".swift") && !path.hasPrefix("Tests/") {
            let module = path.hasPrefix("Tools/") ? path.split(separator: "/")[1] + "/" : Self.module(path)
            let text = try String(contentsOf: Tool.source(path), encoding: .utf8)
            imports[module, default: []].formUnion(text.matches(of: /(?m)^(?:[@\w]+ )*import (\w+)/).map { "\($0.1)" })
        }
        func allImports(of module: String) -> Set<String> {
            imports[module, default: []].reduce([]) { $0.union(allImports(of: Self.unprefixed($1[...]))).union([$1]) }
        }
        for module in ["RaftApply", "C", "holdfast/", "holdfast-node/"] {
            let used = allImports(of: module)
            #expect(used.contains("HoldfastCore") && used.isDisjoint(with: beyondCore), "\(module) imports \(used)")
        }
        #expect(!allImports(of: "C").contains("HoldfastServerAPI"))
    }

    /// The module of a source file: the folder in `Sources`, or the one below it if that folder groups modules.
    private static func module(_ path: String) -> String {
        let folders = path.split(separator: "/")
        let isGroup = ["HTTP", "Library", "Replication", "Server", "Storage", "Support", "Testing"].contains(folders[1])
        return unprefixed(folders[isGroup ? 2 : 1])
    }

    /// The folders of internal modules lack the prefix, so all names are compared without it.
    private static func unprefixed(_ name: Substring) -> String { String(name.trimmingPrefix("Holdfast")) }
}
