import ArgumentParser
import FoundationEssentials
import HTTPTransport
import Holdfast
import Platform
import TextFormats

/// The options that say how batches reach the region: `--exec` or `--post`.
struct ReplayTransport: ParsableArguments {
    @Option(help: ArgumentHelp("The URL to which each batch is sent by HTTP POST.", valueName: "url"))
    var post: String?
    @Option(
        help: ArgumentHelp(
            "A file with more headers for --post, such as a token, one 'Name: value' per line. It is read again for "
                + "each batch.",
            valueName: "file"
        )
    )
    var headers: String?
    @Option(help: ArgumentHelp("The command that /bin/sh runs for each batch.", valueName: "command"))
    var exec: String?
    @Option(
        help: ArgumentHelp(
            "More exit codes of --exec that mean that the region cannot be reached, separated by commas; 'curl' stands "
                + "for the codes of curl.",
            valueName: "codes"
        ),
        transform: exitCodes
    )
    var unreachableExit: Set<Int32>?
    @Option(help: "How values are sent: hex, base64 or utf8.")
    var values = ValueForm.base64

    func validate() throws {
        try values.checkCarriesBytes("replay")
        guard (post == nil) != (exec == nil) else {
            throw ValidationError("Give either --post or --exec, to say how a batch reaches the region.")
        }
        if let post { _ = try postAddress(post) }
        guard exec?.utf8.contains(where: { $0 > 0x20 }) ?? true else { throw ValidationError("--exec is empty.") }
        guard headers == nil || post != nil else { throw ValidationError("--headers is for --post.") }
        guard unreachableExit == nil || exec != nil else { throw ValidationError("--unreachable-exit is for --exec.") }
    }

    /// The sink for `--post`; nil where `--exec` is used.
    func sink(_ epoch: @escaping @Sendable () -> UInt64?) throws -> HTTPSink? {
        guard let post else { return nil }
        var sink = HTTPSink(url: try postAddress(post), headers: try readHeaders(), epoch: epoch)
        sink.values = values
        return sink
    }

    /// The environment variable with headers, which can replace the file or add to it; it has the same format.
    static let headersVariable = "HOLDFAST_HEADERS"

    private func readHeaders() throws -> [String: String] {
        let text = ProcessInfo.processInfo.environment[Self.headersVariable] ?? ""
        let own = try Self.read(text, "the variable \(Self.headersVariable)")
        guard let headers else { return own }
        let file: [UInt8]
        do throws(SystemError) {
            file = try File(regular: headers, 0).read(atMost: 64 << 10)
        } catch {
            let notRegular: Int32 = 22
            guard error.number == notRegular else { throw Failure(reading: headers, error) }
            // A pipe would be empty at the next batch.
            throw Failure(
                .usage,
                "'\(headers)' is not a regular file. --headers needs one, because it is read for each batch."
            )
        }
        let read = try Self.read(String(decoding: file, as: UTF8.self), "'\(headers)'")
        guard !read.isEmpty else { throw Failure(.usage, "'\(headers)' has no header.") }
        var all = own
        for (name, value) in read { all[all.name(name)] = value }
        return all
    }

    /// The given headers that are not sent, because the sink has its own values for them.
    func unsentHeaders() throws -> [String] {
        try sink { 0 }.map { sink in sink.headers.keys.filter(sink.sets).sorted() } ?? []
    }

    private static func read(_ text: String, _ what: String) throws -> [String: String] {
        switch HTTPHeader.read(text) {
        case .success(let headers): return headers
        case .failure(let line):
            throw Failure(.usage, "Line \(line.number) of \(what) is not a header of the form 'Name: value'.")
        }
    }
}

/// Reads the URL for `--post`.
///
/// This is not a `transform` of the option, because the parser's message would repeat the URL, which may contain a
/// password.
private func postAddress(_ text: String) throws -> URL {
    guard let url = URL(string: text) else {
        throw ValidationError("--post is not a valid URL. Give one such as \(example).")
    }
    guard url.user() == nil, url.password() == nil else {
        throw ValidationError(
            "--post has a user or a password, which every process of this machine can read. Put a header such as "
                + "'Authorization: Bearer TOKEN' into a file, and name it with --headers."
        )
    }
    if let fault = url.postFault {
        throw ValidationError("--post cannot be '\(url.shown)': \(fault). Give an address such as \(example).")
    }
    return url
}

private let example = "https://eu.example/writes"

/// Parses exit codes; `curl` stands for all codes with which curl reports that it got no answer.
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

/// The codes of curl for a failed connection: names (5, 6), connections (7, 45, 89, 97), invalid answers (8, 52, 61),
/// interrupted transfers (16, 18, 55, 56, 65, 92, 95, 96), timeouts (28), and certificates and TLS (the others).
///
/// Code 22 is not included, because `curl -f` uses it for HTTP errors.
private let curlUnreachable: Set<Int32> = [
    5, 6, 7, 8, 16, 18, 28, 35, 45, 51, 52, 53, 54, 55, 56, 58, 59, 60, 61, 65, 66, 77, 80, 82, 83, 89, 90, 91, 92, 95,
    96, 97, 98,
]
