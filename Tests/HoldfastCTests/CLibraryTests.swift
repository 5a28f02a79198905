import Foundation
import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("The C library", .throttled) struct CLibraryTests {
    private static let strict = "-Wall -Wextra -Werror -pedantic"
    private static let flags = "$(pkg-config --cflags --libs holdfast)"
    /// The library, which is linked once from this build.
    private static let prefix = Tool.path("c-library")
    private static let linking = Result {
        try Tool.run(["--from", Tool.path("."), prefix], program: Tool.source("Tools/build-library").path)
    }

    private let directory: TemporaryDirectory

    init() async throws {
        directory = try TemporaryDirectory()
        let linked = try await beside { try Self.linking.get() }
        try #require(linked.status == 0, "\(linked.errorOutput)")
    }

    /// Runs a script in the test's directory, where compilers and programs find the library.
    @discardableResult private func run(_ script: String, status: Int32 = 0) async throws -> Tool.Outcome {
        let outcome = try await Tool.runBeside(
            ["-ec", "cd \"$0\"; \(script)", directory.path],
            program: "/bin/sh",
            environment: ["PKG_CONFIG_PATH": Self.prefix + "/lib/pkgconfig", "LD_LIBRARY_PATH": Self.prefix + "/lib"]
        )
        try #require(outcome.status == status, "\(outcome.output) \(outcome.errorOutput)")
        return outcome
    }

    @Test("each function works, refuses invalid arguments, and leaks nothing", .needsPython)
    func functions() async throws {
        let source = Tool.source("Tests/CLibrary/functions.c").path
        try await run("cc \(Self.strict) -fsanitize=leak -pthread -o functions '\(source)' \(Self.flags)")
        let leaky = try await run("./functions leak", status: 23)
        #expect(leaky.errorOutput.contains("detected memory leaks") && leaky.errorOutput.contains("libholdfast"))

        let region = try LoopbackRegion(directory.appending("region"))
        // The sanitizer must install no signal handlers of its own. Swift's runtime must not, even if it is asked to.
        let variables =
            "LSAN_OPTIONS=handle_segv=0:handle_sigbus=0:handle_sigfpe=0 "
            + "SWIFT_BACKTRACE=enable=yes,swift-backtrace=/bin/true"
        let outcome = try await run("\(variables) ./functions \(region.address)/204")
        #expect(outcome.lines == [programVersion])
        #expect(!outcome.errorOutput.contains("holdfast"), "a message has bypassed the callback")
        #expect(try Set(region.sequences()).count == 1)
        #expect(try (region.requests().first?["headers"] as? [String: String])?["x-token"] == "t0")
    }

    @Test(
        "it does no harm to its host",
        arguments: [
            "shortage", "exit", "sync", "callbacks", "children", "files", "snapshot", "inotify", "daemon", "fork",
            "grandchild",
        ]
    )
    func guest(scenario: String) async throws {
        let source = Tool.source("Tests/CLibrary/guest.c").path
        try await run("cc \(Self.strict) -pthread -o guest '\(source)' \(Self.flags) && ./guest \(scenario)")
    }

    /// glibc puts a small block into its static reserve, and allocates a large one for each thread.
    @Test("a fork resets the thread-local variables after dlopen, also with TLS descriptors", arguments: [8, 100_000])
    func loader(runtimeBytes: Int) async throws {
        let (source, handler) = (Tool.source("Tests/CLibrary/loader.c"), Tool.source("Sources/CHoldfast/fork.c"))
        #if arch(x86_64)
        let dialects = ["gnu", "gnu2"]
        #else
        let dialects = ["trad", "desc"]
        #endif
        try await run("cc \(Self.strict) -pthread -o loader '\(source.path)' -ldl")
        for dialect in dialects {
            let options = "-O2 -fPIC -shared -pthread -mtls-dialect=\(dialect) -DRUNTIME_BYTES=\(runtimeBytes)"
            try await run("gcc \(options) -o library.so '\(handler.path)' '\(source.path)' && ./loader")
        }
    }

    @Test("the header compiles and links as C and as C++", arguments: ["cc -x c -std=c99", "clang -x c++ -std=c++11"])
    func header(compiler: String) async throws {
        let source = "#include <holdfast.h>\nint main(void) { return !holdfast_version(); }"
        try await run("echo '\(source)' | \(compiler) \(Self.strict) - \(Self.flags) && ./a.out")
    }

    @Test("the released declarations and options are unchanged") func compatibility() async throws {
        let source = Tool.source("Tests/Compatibility/c_api.c").path
        try await run("cc -std=c11 \(Self.strict) -Wstrict-prototypes '\(source)' \(Self.flags) && ./a.out")
    }

    @Test("it exports exactly the promised functions, and needs no library of Swift") func exports() async throws {
        let promised = [
            "apply", "apply_append", "begin_write", "call", "check_append", "close", "connect", "copy_for_rollback",
            "end_write", "free", "open", "proposed", "restore", "snapshot", "sync", "version",
        ]
        let library = "'\(Self.prefix)/lib/libholdfast.so'"
        let symbols = try await run("nm -D --extern-only --defined-only --format=just-symbols \(library)").lines
        #expect(symbols.sorted() == promised.map { "holdfast_" + $0 })
        let section = try await run("readelf --dynamic \(library)").output
        #expect(section.contains("[libholdfast.so.1]") && !section.contains("swift"))
        #expect(try await run("pkg-config --modversion holdfast").lines == [programVersion])
    }

    @Test("the article's program queues a write at each start") func article() async throws {
        let article = try String(contentsOf: Tool.source("Documentation/Plug.md"), encoding: .utf8)
        let program = try #require(article.firstMatch(of: /(?s)```c\n(.*?)```/)).output.1
        let command = try #require(article.split(separator: "\n").first { $0.hasPrefix("cc ") })
        try Data(program.utf8).write(to: URL(fileURLWithPath: directory.appending("example.c")))
        let output = try await run("cc -std=c99 \(Self.strict)" + command.dropFirst(2)).lines
        #expect(output.count == 2 && output[1].contains(#""valueBase64":"Ymx1ZQ==""#))
        #expect(try await run("./example").lines.count == 3)
    }
}
