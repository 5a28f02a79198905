import ArgumentParser
import FoundationEssentials
import HTTPTransport
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

/// The options that say how batches reach the region: `--exec` or `--post`.
struct ReplayTransport: ParsableArguments {
    @Option(
        name: .customLong("post"),
        help: ArgumentHelp(
            "The URL to which each batch is sent by HTTP POST (default: HOLDFAST_POST, which other users cannot see).",
            valueName: "url"
        )
    )
    var postOption: String?
    @Option(
        help: ArgumentHelp(
            "A file with more headers for --post, such as a token, one 'Name: value' per line. Lines that begin "
                + "with # are comments.",
            valueName: "file"
        )
    )
    var headers: String?
    @Option(
        help: ArgumentHelp(
            "The PEM file of the certificate authority that verifies the server of --post (default: SSL_CERT_FILE, or "
                + "the system's trust store).",
            valueName: "file"
        ),
        completion: .file()
    )
    var authority: String?
    @Option(
        help: ArgumentHelp("The PEM file of a client certificate for --post.", valueName: "file"),
        completion: .file()
    )
    var certificate: String?
    @Option(
        help: ArgumentHelp(
            "The PEM file of the client's private key (default: the --certificate file).",
            valueName: "file"
        ),
        completion: .file()
    )
    var key: String?
    @Option(help: ArgumentHelp("The command that /bin/sh runs for each batch.", valueName: "command"))
    var exec: String?
    @Option(
        help: ArgumentHelp(
            "Additional exit codes of --exec that mean that the region is unreachable, separated by commas. 'curl' "
                + "stands for curl's connection, timeout and TLS errors.",
            valueName: "codes"
        ),
        transform: exitCodes
    )
    var unreachableExit: Set<Int32>?
    @Option(help: "How values are sent.")
    var values = ByteForm.base64

    var post: String? { postOption ?? (exec == nil ? System.variable("HOLDFAST_POST") : nil) }

    func validate() throws {
        try values.check("replay")
        guard (post == nil) != (exec == nil) else {
            throw ValidationError("Give either --post or --exec, to say how a batch reaches the region.")
        }
        let isEncrypted = try post.map(postAddress)?.url.scheme?.lowercased() == "https"
        guard isEncrypted || (authority ?? certificate ?? key) == nil else {
            throw ValidationError("--authority, --certificate and --key are for --post with an https:// address.")
        }
        guard key == nil || certificate != nil else { throw ValidationError("--key needs --certificate.") }
        guard exec?.utf8.contains(where: { $0 > 0x20 }) ?? true else { throw ValidationError("--exec is empty.") }
        guard headers == nil || post != nil else { throw ValidationError("--headers is for --post.") }
        guard unreachableExit == nil || exec != nil else { throw ValidationError("--unreachable-exit is for --exec.") }
    }

    /// The sink for `--post`; nil where `--exec` is used.
    func sink(_ path: DeliveryPath, _ epoch: @escaping @Sendable () -> UInt64?) throws -> HTTPSink? {
        guard let post else { return nil }
        var sink = HTTPSink(try postAddress(post))
        (sink.epoch, sink.values, sink.headersPath, sink.path) = (epoch, values.form, headers, path)
        sink.tls = HTTPClientTLS(authorityPath: authority, certificatePath: certificate, privateKeyPath: key)
        sink.tls.settings = .init(prefix: "--")
        let variable = TextFile(System.variable(Self.headersVariable) ?? "")
        sink.headers = try HTTPHeader.parse(variable, from: "the variable \(Self.headersVariable)")
        return sink
    }

    /// The environment variable with HTTP headers, in the format of the `--headers` file; either or both can be used.
    static let headersVariable = "HOLDFAST_HEADERS"

    /// Throws if the header or TLS files cannot be used; returns the names of the user's headers that the sink
    /// overrides.
    func checkFiles() throws -> [String] {
        do {
            guard let sink = try sink(DeliveryPath(), { 0 }) else { return [] }
            _ = try sink.tls.read()
            return try sink.readHeaders().keys.filter(sink.overridesHeader).sorted()
        } catch let fault as TextFile.Fault {
            throw Failure(fault)
        }
    }
}

/// Reads the URL for `--post`.
///
/// This is not a `transform` of the option, because the parser's message would repeat the URL, which may contain a
/// password.
private func postAddress(_ text: String) throws -> HTTPAddress {
    let address: HTTPAddress
    do throws(HTTPAddress.Fault) {
        address = try HTTPAddress(text)
    } catch {
        throw ValidationError("--post cannot be used: \(error). Give an address such as \(example).")
    }
    guard address.url.user() == nil, address.url.password() == nil else {
        throw ValidationError(
            "--post has a user or a password, which other processes could read. Put a header such as "
                + "'Authorization: Bearer TOKEN' into a file, and name it with --headers."
        )
    }
    return address
}

private let example = "https://eu.example/writes"

/// Parses a list of exit codes; `curl` stands for all codes with which curl reports that it got no response.
@Sendable private func exitCodes(_ text: String) throws -> Set<Int32> {
    var codes: Set<Int32> = []
    for word in text.split(separator: ",", omittingEmptySubsequences: false) {
        if word == "curl" {
            codes.formUnion(curlUnreachable)
        } else if let code = Int32(word), (1...255).contains(code) {
            codes.insert(code)
        } else {
            throw ValidationError("--unreachable-exit takes exit codes from 1 to 255, or curl, not '\(word)'.")
        }
    }
    return codes
}

/// The exit codes with which curl reports a transport failure.
///
/// They cover name resolution (5, 6), connecting (7, 45, 89, 97), invalid responses (8, 52, 61), interrupted transfers
/// (16, 18, 55, 56, 65, 92, 95, 96), timeouts (28), and certificates and TLS (the others).
///
/// Code 22 is not included, because `curl -f` uses it for HTTP errors.
private let curlUnreachable: Set<Int32> = [
    5, 6, 7, 8, 16, 18, 28, 35, 45, 51, 52, 53, 54, 55, 56, 58, 59, 60, 61, 65, 66, 77, 80, 82, 83, 89, 90, 91, 92, 95,
    96, 97, 98,
]
