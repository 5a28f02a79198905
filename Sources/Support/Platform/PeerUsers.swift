// Unsafe: `inet_pton` takes pointers to a text and to 16 bytes, which are valid for the call.

private import Glibc

/// Asks the kernel which user owns the other end of a TCP connection on this machine, as sock_diag(7) describes.
package final class PeerUsers: Sendable {
    /// One end of a connection: an address of IPv4 or IPv6, and a port.
    package typealias End = (address: String, port: Int)

    private static let (netlinkSockDiag, sockDiagByFamily, isRequest): (CInt, UInt16, UInt16) = (4, 20, 1)

    /// It stays open, so that a shortage of file descriptors does not make every user unknown.
    private let kernel: Lock<File>

    package init() throws(SystemError) {
        let type = CInt(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue | SOCK_NONBLOCK.rawValue)
        let descriptor = socket(AF_NETLINK, type, Self.netlinkSockDiag)
        guard descriptor >= 0 else { throw SystemError(call: "socket", number: errno, path: "sock_diag") }
        kernel = Lock(File(adopting: descriptor, path: "sock_diag"))
    }

    private static var admittedUsers: [uid_t] { [0, geteuid()] }

    /// The ID of this process's user or of root, if the kernel also reports other users by it; nil otherwise.
    ///
    /// Every user that this process's user namespace does not map appears as the overflow user, usually `nobody`.
    /// ``isOwnOrRoot(_:connectedTo:)`` would then be true for all of them.
    package static var ambiguousUser: UInt32? {
        let overflow = numbers(in: "/proc/sys/kernel/overflowuid")?.first ?? 65_534
        return admittedUsers.first { UInt64($0) == overflow && !mapsAllUsers }
    }

    /// Whether every user of the machine has an ID in this process's user namespace; false if that is unknown.
    private static var mapsAllUsers: Bool {
        let path = "/proc/self/uid_map"
        // A kernel without user namespaces lacks this file.
        guard let map = numbers(in: path) else { return FileSystem.exists("/proc/self") && !FileSystem.exists(path) }
        // The third number of each line is the length of a range. Ranges never overlap, and the last ID is invalid.
        return stride(from: 2, to: map.count, by: 3).reduce(0) { $0 + map[$1] } == UInt64(uid_t.max)
    }

    /// The decimal numbers in a file; nil if it cannot be read.
    private static func numbers(in path: String) -> [UInt64]? {
        guard let bytes = try? File(path, O_RDONLY).readAll() else { return nil }
        return String(decoding: bytes, as: UTF8.self).split(whereSeparator: \.isWhitespace).compactMap { UInt64($0) }
    }

    /// Whether the peer's socket belongs to root or to the user of this process; false if its owner is unknown.
    package func isOwnOrRoot(_ peer: End, connectedTo local: End) -> Bool {
        let request = Self.request(for: peer, connectedTo: local)
        let response = kernel.withLock { kernel in
            // The kernel has queued its response by the time that `write` returns.
            (try? kernel.write(request)).flatMap { try? kernel.read(atMost: 512) } ?? []
        }
        // A struct nlmsghdr of 16 bytes is followed by a struct inet_diag_msg.
        guard response.count >= 88, Array(response[4..<6]) == Self.bytes(Self.sockDiagByFamily) else { return false }
        let (state, user, inode) = (response[17], Array(response[80..<84]), response[84..<88])
        // Without such a connection, the kernel describes a listener on that port. It reports a closed socket as root's.
        guard state != TCP_LISTEN, inode.contains(where: { $0 != 0 }) else { return false }
        return Self.admittedUsers.map(Self.bytes).contains(user)
    }

    /// A struct nlmsghdr, and a struct inet_diag_req_v2 for one socket in any state, on any interface, with any cookie.
    private static func request(for peer: End, connectedTo local: End) -> [UInt8] {
        var request = bytes(72 as UInt32) + bytes(sockDiagByFamily) + bytes(isRequest) + bytes(0 as UInt64)
        let family = peer.address.contains(":") ? AF_INET6 : AF_INET
        request += [UInt8(family), UInt8(IPPROTO_TCP), 0, 0] + bytes(UInt32.max)
        request += bytes(UInt16(peer.port).bigEndian) + bytes(UInt16(local.port).bigEndian)
        for end in [peer, local] {
            var address = [UInt8](repeating: 0, count: 16)
            unsafe inet_pton(family, end.address, &address)
            request += address
        }
        return request + bytes(0 as UInt32) + bytes(UInt64.max)
    }

    /// The bytes of a number in this machine's order.
    private static func bytes(_ number: some FixedWidthInteger) -> [UInt8] {
        (0..<number.bitWidth / 8).map { UInt8(truncatingIfNeeded: number.littleEndian >> (8 * $0)) }
    }
}
