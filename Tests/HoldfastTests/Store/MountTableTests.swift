import HoldfastPlatform
import TestSupport
import Testing

@Suite("The list of mounts", .throttled) struct MountTableTests {
    private static let lines = #"""
        22 29 0:20 / /sys rw,nosuid,nodev,noexec,relatime shared:7 - sysfs sysfs rw
        29 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw,discard
        87 29 0:51 / /srv/remote rw,nosuid,nodev,relatime shared:41 - fuse.sshfs ops@backup:/srv rw,user_id=0,group_id=0
        88 29 0:52 / /srv/gluster rw,relatime - fuse.glusterfs gl1:/volume rw,user_id=0,group_id=0,allow_other
        89 29 0:53 / /mnt/two\040words rw,relatime shared:44 master:3 - fuse.ceph-fuse ceph-fuse rw
        90 29 8:17 / /media/usb rw,nosuid,nodev,relatime shared:46 - fuseblk /dev/sdb1 rw,user_id=0,blksize=4096
        91 29 0:51 /stores /var/lib/app rw,relatime shared:41 - fuse.sshfs ops@backup:/srv rw,user_id=0,group_id=0
        92 88 0:54 / /srv/gluster/local rw,relatime - fuse.bindfs /srv/local rw,user_id=0
        93 29 0:55 / /over rw,relatime - fuse.sshfs ops@backup:/old rw
        94 93 0:56 / /over rw,relatime - fuse.fuse-overlayfs fuse-overlayfs rw
        95 29 0:57
        """#
    private let table = MountTable(lines)

    @Test(
        "the device number decides the type of a file system",
        arguments: [
            ("/srv/remote/store", 51, "fuse.sshfs"), ("/var/lib/app/store", 51, "fuse.sshfs"),
            ("/srv/gluster", 52, "fuse.glusterfs"), ("/mnt/two words/store", 53, "fuse.ceph-fuse"),
            ("/srv/gluster/local/store", 54, "fuse.bindfs"), ("/over/store", 56, "fuse.fuse-overlayfs"),
        ] as [(String, UInt64, String)]
    )
    func device(path: String, minor: UInt64, type: String) { #expect(table.type(of: path, device: minor) == type) }

    @Test(
        "if no mount has the device, the longest mount point decides, and the later one of two equal ones",
        arguments: [
            ("/srv/remote/store", "fuse.sshfs"), ("/srv/remotely", "ext4"), ("/mnt/two words", "fuse.ceph-fuse"),
            ("/srv/gluster/local/store", "fuse.bindfs"), ("/over/store", "fuse.fuse-overlayfs"),
        ]
    )
    func place(path: String, type: String) { #expect(table.type(of: path, device: 0xFFFF) == type) }

    @Test("the numbers of large devices are decoded") func largeDevice() {
        let table = MountTable("1 0 4100:1048577 / / rw - fuse.sshfs a rw\n2 0 8:1 / /b rw - ext4 b rw")
        // The system distributes the bits of both numbers like this.
        #expect(table.type(of: "/b", device: 0x1001_0000_0401) == "fuse.sshfs")
    }

    @Test("FUSE file systems that several machines can mount are distinguished from the others") func kinds() {
        for name in ["sshfs", "glusterfs", "ceph", "ceph-fuse"] {
            #expect(FileSystemKind.fuse("fuse.\(name)") == .network(name))
            #expect(FileSystemKind.fuse(name) == .network(name))
            #expect(FileSystemKind.network(name).trustAdvice.contains("HOLDFAST_TRUST_FUSE=1"))
        }
        #expect(FileSystemKind.fuse("fuseblk") == .program("fuseblk"))
        #expect(FileSystemKind.fuse("fuse.bindfs") == .program("bindfs"))
        #expect(FileSystemKind.fuse(nil) == .program("FUSE"))
        #expect(FileSystemKind.network("NFS").trustAdvice.isEmpty)
    }
}
