import Foundation
import Glibc
import HoldfastTesting

/// A small disk in a mount namespace of its own, which ends with the process that was started in it.
public enum MountedDisk: String, Sendable, CaseIterable {
    /// 16 MiB of memory.
    case tmpfs
    /// A file of 24 MiB with ext4 on it, through a loop device.
    case ext4
    /// A sparse file of 120 MiB with btrfs on it, through a loop device.
    case btrfs

    /// Runs a program with the disk mounted at `directory` + `/disk`.
    public func run(
        in directory: String,
        _ program: String,
        _ arguments: [String],
        input: String? = nil
    ) throws -> Tool.Outcome {
        let mounting =
            switch self {
            case .tmpfs: "mount -t tmpfs -o size=16m none \"$1/disk\""
            case .ext4:
                "truncate -s 24M \"$1/image\" && mkfs.ext4 -q -F -m 0 \"$1/image\" && mount -o loop \"$1/image\" \"$1/disk\""
            case .btrfs:
                "truncate -s 120M \"$1/image\" && mkfs.btrfs -q \"$1/image\" >&2 && mount -o loop \"$1/image\" \"$1/disk\""
            }
        let script = "PATH=$PATH:/sbin:/usr/sbin; mkdir \"$1/disk\" && \(mounting) && shift && exec \"$@\""
        let isolated = ["--mount"] + (getuid() == 0 ? [] : ["--user", "--map-root-user"])
        return try Tool.run(
            isolated + ["sh", "-c", script, "sh", directory, program] + arguments,
            input: input,
            program: "/usr/bin/unshare"
        )
    }

    /// Why this system does not allow the tests to mount the disk; nil if it does.
    ///
    /// A user who is root only in a new namespace can mount memory, but no loop device.
    var refusal: String? {
        switch self {
        case .tmpfs: Self.tmpfsRefusal
        case .ext4: Self.ext4Refusal
        case .btrfs: Self.btrfsRefusal
        }
    }

    private static let tmpfsRefusal = tmpfs.attempt()
    private static let ext4Refusal = ext4.attempt()
    private static let btrfsRefusal = btrfs.attempt()

    private func attempt() -> String? {
        do {
            let directory = try TemporaryDirectory(in: Self.fastDirectory)
            let outcome = try run(in: directory.path, "true", [])
            return outcome.status == 0 ? nil : outcome.errorOutput.trimmingCharacters(in: .whitespacesAndNewlines)
        } catch {
            return "\(error)"
        }
    }

    /// A directory in memory, where a sync costs nothing; nil if there is none.
    public static let fastDirectory = unsafe access("/dev/shm", W_OK | X_OK) == 0 ? "/dev/shm" : nil as String?
}
