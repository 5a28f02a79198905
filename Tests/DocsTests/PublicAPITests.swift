import Foundation
import TestSupport
import Testing

/// Whether the build has a plan such as `.build/debug.yaml`, from which the script takes the compiler's flags.
private var hasBuildPlan: Bool {
    let configuration = URL(fileURLWithPath: Tool.path("")).lastPathComponent
    return FileManager.default.fileExists(atPath: Tool.path("../../\(configuration).yaml"))
}

@Suite("The public Swift API", .throttled, .needsPython) struct PublicAPITests {
    @Test(
        "the declarations of this build are those in public-api.txt",
        .enabled(if: hasBuildPlan, "Needs a build by SwiftPM's native build system.")
    )
    func declarations() async throws {
        var command = [Tool.python, "-B", Tool.source("Tests/Compatibility/public_api.py").path]
        command.append(Tool.path(""))
        #if Etcd
        command.append("--trait=Etcd")
        #endif
        #if GRDB
        command.append("--trait=GRDB")
        #endif
        #if ServiceLifecycleSupport
        command.append("--trait=ServiceLifecycleSupport")
        #endif
        let outcome = try await Tool.runBeside(command, program: "/usr/bin/env")
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
    }
}
