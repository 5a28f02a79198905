// Unsafe: the system calls take pointers to a name, an address and a text that are valid for the call.

private import Glibc

/// The program that has started this one as a service, such as systemd.
package enum ServiceManager {
    /// Reports that the service is ready, as sd_notify(3) describes; does nothing if no manager waits for that.
    package static func reportReady() {
        guard let variable = unsafe getenv("NOTIFY_SOCKET") else { return }
        var (name, address) = (Array(unsafe String(cString: variable).utf8), sockaddr_un())
        guard !name.isEmpty, name.count <= MemoryLayout.size(ofValue: address.sun_path) else { return }
        // The name of an abstract socket begins with a zero byte.
        if name[0] == UInt8(ascii: "@") { name[0] = 0 }
        address.sun_family = sa_family_t(AF_UNIX)
        unsafe withUnsafeMutableBytes(of: &address.sun_path) { unsafe $0.copyBytes(from: name) }
        let descriptor = socket(AF_UNIX, CInt(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { return }
        defer { close(descriptor) }
        let (text, length) = (Array("READY=1".utf8), socklen_t(MemoryLayout<sa_family_t>.size + name.count))
        // Errors are ignored: if the notification is not sent, the service manager reports a start timeout.
        _ = unsafe withUnsafePointer(to: address) { pointer in
            unsafe pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                unsafe sendto(descriptor, text, text.count, 0, $0, length)
            }
        }
    }
}
