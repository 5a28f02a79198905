#if Etcd
import Foundation
import TestSupport
import Testing

/// Runs the black-box tests in `Tests/API` on the programs of this build.
@Suite(
    "The node and the tool as processes",
    .serialized,
    .timeout(minutes: 20),
    .exclusive,
    .integration(needs: "etcd and Python")
)
struct APITests {
    @Test(
        "the tests in Python pass",
        arguments: [
            "test_released", "test_api", "test_local_node", "test_tool_by_url", "test_openapi", "test_replica_disks",
            "test_restore", "test_delivery",
        ]
    )
    func python(module: String) async throws {
        let outcome = try await Tool.runBeside(
            [Tool.python, "-B", "-m", "unittest", module],
            program: "/usr/bin/env",
            environment: ["HOLDFAST_PROGRAMS": Tool.path(""), "PYTHONPATH": Tool.source("Tests/API").path]
        )
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
    }
}
#endif
