#if Server
import HTTPTransport
import NIOSSL
import Platform
import TextFormats

/// The times at which files of certificates expire, in seconds since 1970.
///
/// Files that cannot be read are left out, because the code that uses them reports that error.
struct CertificateExpiry {
    private(set) var byPath: [String: Int64] = [:]

    /// Adds a certificate with its chain, which ends when its first member does.
    mutating func add(chain file: TextFile?, at path: String) { add(Self.ends(in: file).min(), at: path) }

    /// Adds a file of authorities with the next of them to expire, or with the last one if all have expired.
    ///
    /// The node cannot know which of several authorities its peers depend on.
    mutating func add(authorities file: TextFile?, at path: String) {
        let (ends, now) = (Self.ends(in: file), System.wallMilliseconds / 1000)
        add(ends.filter { $0 > now }.min() ?? ends.max(), at: path)
    }

    /// Adds the files of a client; `shown` returns the text under which a path may be published.
    mutating func add(_ tls: HTTPClientTLS, shown: (String) -> String = { $0 }) {
        if let path = tls.certificatePath { add(chain: try? TextFile(reading: path), at: shown(path)) }
        if let path = tls.authorityPath { add(authorities: try? TextFile(reading: path), at: shown(path)) }
    }

    private mutating func add(_ end: Int64?, at path: String) {
        if let end { byPath[path] = min(end, byPath[path] ?? end) }
    }

    private static func ends(in file: TextFile?) -> [Int64] {
        file.flatMap { try? NIOSSLCertificate.fromPEMBytes($0.pem) }?.map { Int64($0.notValidAfter) } ?? []
    }
}
#endif
