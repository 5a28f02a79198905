private import HoldfastPlatform
public import Testing

extension Trait where Self == ConditionTrait {
    /// Marks an integration test, which runs only with `HOLDFAST_INTEGRATION=1`, and then fails without its programs.
    public static func integration(needs programs: String) -> Self {
        .enabled(if: isIntegrationRun, "Integration test: needs \(programs), and HOLDFAST_INTEGRATION=1.")
    }

    /// Skips a test that runs a script with Python's standard library if there is no interpreter.
    ///
    /// In an integration run, the test fails instead.
    public static var needsPython: Self { .enabled(if: isIntegrationRun || hasPython, "Needs python3.") }

    /// Skips a test if this system does not allow it to mount the disk.
    public static func needsMount(_ disk: MountedDisk) -> Self {
        .enabled(if: disk.refusal == nil, "Needs to mount \(disk). \(disk.refusal ?? "")")
    }
}

private let isIntegrationRun = System.variable("HOLDFAST_INTEGRATION") == "1"
private let hasPython = (try? Tool.run([Tool.python, "-c", ""], program: "/usr/bin/env"))?.status == 0
