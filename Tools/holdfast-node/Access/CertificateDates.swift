#if Server
import HTTPTransport
import HoldfastPlatform
import HoldfastTextFormats
import NIOSSL

/// The periods in which the certificates of one file are valid, in seconds since 1970.
///
/// A file that cannot be read has none, because the code that uses it reports that error.
struct CertificateDates: Sendable {
    /// The text under which the file's path may be published.
    let shown: String
    /// Whether the file has a certificate with its chain, as opposed to authorities.
    let isChain: Bool
    private let periods: [(start: Int64, end: Int64)]

    init(_ file: TextFile?, shownAs shown: String, isChain: Bool) {
        (self.shown, self.isChain) = (shown, isChain)
        let certificates = file.flatMap { try? NIOSSLCertificate.fromPEMBytes($0.pem) } ?? []
        periods = certificates.map { (Int64($0.notValidBefore), Int64($0.notValidAfter)) }
    }

    private static var now: Int64 { System.wallMilliseconds / 1000 }

    /// Why a client would refuse the chain for its dates, as the rest of a sentence; nil if it would not.
    ///
    /// With `ofLeafOnly`, the rest of the chain is ignored, as it is by a client that does not need it.
    func fault(ofLeafOnly: Bool) -> String? {
        let now = Self.now
        guard let index = periods.prefix(ofLeafOnly ? 1 : .max).firstIndex(where: { now < $0.start || now > $0.end })
        else { return nil }
        let state = now > periods[index].end ? "has expired" : "is not valid yet"
        return index == 0 ? state : "has a chain whose certificate \(index + 1) \(state)"
    }

    /// A chain expires with the earliest of its certificates.
    ///
    /// Of authorities, the next one to expire counts, because the node cannot know on which its peers depend.
    private var end: Int64? {
        let ends = periods.map(\.end)
        return isChain ? ends.min() : ends.filter { $0 > Self.now }.min() ?? ends.max()
    }

    /// When each file expires, by the text of its path.
    static func expiry(of all: [Self]) -> [String: Int64] {
        Dictionary(all.compactMap { dates in dates.end.map { (dates.shown, $0) } }, uniquingKeysWith: min)
    }
}

/// The dates of the certificates with which the node calls etcd and the regions.
///
/// Those files are read for each connection, so there is no reload. They are parsed only when their bytes change.
final class ClientCertificates: Sendable {
    private struct Source: Hashable {
        let bytes: [UInt8]
        let shown: String
        let isChain: Bool
    }

    private let parsed = Lock<[Source: CertificateDates]>([:])

    func dates(of clients: [HTTPClientTLS]) -> [CertificateDates] {
        let known = parsed.withLock { $0 }
        var current: [Source: CertificateDates] = [:]
        for tls in clients {
            let files = [
                (tls.certificatePath, tls.settings.certificate, true),
                (tls.authorityPath, tls.settings.authority, false),
            ]
            for case (let path?, let setting, let isChain) in files {
                guard let bytes = try? TextFile.bytes(at: path), let shown = setting.displayText(for: path) else {
                    continue
                }
                let source = Source(bytes: bytes, shown: shown, isChain: isChain)
                current[source] =
                    known[source]
                    ?? CertificateDates(try? TextFile(reading: path, of: setting), shownAs: shown, isChain: isChain)
            }
        }
        parsed.withLock { [current] in $0 = current }
        return Array(current.values)
    }
}
#endif
