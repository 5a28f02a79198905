import Foundation
import Glibc
import HoldfastTesting
import TestSupport
import Testing

/// All FUSE file systems have the same magic number, so the tool distinguishes them by their types.
@Suite(
    "A store on a FUSE file system",
    .enabled(
        if: getuid() == 0 && FileManager.default.isWritableFile(atPath: "/dev/fuse"),
        "Only root can mount one, where there is /dev/fuse."
    ),
    .throttled,
    .needsPython
)
struct FUSETests {
    /// Runs a command while a directory is an empty FUSE file system, in which no file can be created.
    private static let script = """
        import ctypes, os, struct, subprocess, sys, threading
        kind, place, command = sys.argv[1], sys.argv[2], sys.argv[3:]
        libc = ctypes.CDLL(None, use_errno=True)
        device = os.open("/dev/fuse", os.O_RDWR)
        options = f"fd={device},rootmode=40000,user_id=0,group_id=0".encode()
        if libc.mount(b"test", place.encode(), kind.encode(), 0, options) != 0:
            sys.exit(os.strerror(ctypes.get_errno()))
        LOOKUP, FORGET, GETATTR, STATFS, INIT, OPENDIR, READDIR, RELEASEDIR, INTERRUPT = 1, 2, 3, 17, 26, 27, 28, 29, 36
        answers = {
            INIT: struct.pack("4I2H2I", 7, 31, 0, 0, 0, 0, 4096, 1) + bytes(36),
            STATFS: struct.pack("5Q4I", 9, 9, 9, 9, 9, 4096, 255, 4096, 0) + bytes(24),
            GETATTR: struct.pack("QII6Q3I6II", 9, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0o40700, 2, 0, 0, 0, 4096, 0),
            OPENDIR: bytes(16), READDIR: b"", RELEASEDIR: b"",
        }
        def serve():
            while True:
                try:
                    request = os.read(device, 1 << 20)
                except OSError:
                    return
                _, call, number = struct.unpack_from("IIQ", request)
                if call not in (FORGET, INTERRUPT):
                    answer = answers.get(call)
                    error = 0 if answer is not None else -2 if call == LOOKUP else -38
                    os.write(device, struct.pack("IiQ", 16 + len(answer or b""), error, number) + (answer or b""))
        threading.Thread(target=serve, daemon=True).start()
        try:
            status = subprocess.run(command).returncode
        finally:
            libc.umount2(place.encode(), 2)
        sys.exit(status)
        """

    private func initialize(on type: String, _ environment: [String: String] = [:]) throws -> Tool.Outcome {
        let directory = try TemporaryDirectory()
        let words = [type, directory.path, Tool.path(), "init", directory.path, "--local", "us", "--regions", "us,eu"]
        return try Tool.run(
            ["--mount", Tool.python, "-c", Self.script] + words,
            program: "/usr/bin/unshare",
            environment: environment
        )
    }

    @Test(
        "a FUSE file system that several machines can mount is refused, unless the environment allows it",
        arguments: ["sshfs", "glusterfs", "ceph", "ceph-fuse"]
    )
    func network(name: String) throws {
        let refused = try initialize(on: "fuse.\(name)")
        #expect(refused.status == 1)
        #expect(refused.errorOutput.contains("network file system (\(name))"), "\(refused.errorOutput)")
        #expect(refused.errorOutput.contains("HOLDFAST_TRUST_FUSE=1"), "\(refused.errorOutput)")
        // The tool continues, until this file system lacks a function.
        let trusted = try initialize(on: "fuse.\(name)", ["HOLDFAST_TRUST_FUSE": "1"])
        #expect(trusted.errorOutput.contains("Function not implemented"), "\(trusted.errorOutput)")
    }

    @Test("a FUSE file system that can be a local disk is accepted", arguments: ["fuse.bindfs", "fuse"])
    func local(type: String) throws {
        let outcome = try initialize(on: type)
        #expect(outcome.errorOutput.contains("Function not implemented"), "\(outcome.errorOutput)")
    }
}
