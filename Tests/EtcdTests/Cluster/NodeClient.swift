#if Etcd
import Foundation
import Glibc

/// An answer of the HTTP API.
struct Answer: Sendable {
    var status: Int
    var body: Data

    /// Decodes the JSON body.
    func decode<Body: Decodable>(_ type: Body.Type) throws -> Body { try JSONDecoder().decode(type, from: body) }

    /// The error's code; nil if the answer is no error.
    var code: String? { (try? decode(Refusal.self))?.error.code }

    struct Refusal: Decodable {
        struct Content: Decodable {
            var code: String
            /// The current epoch, for `staleEpoch`.
            var current: UInt64?
        }

        var error: Content
    }
}

/// Sends each request on a connection of its own, so that it is sent only once; a connection pool could repeat it.
enum NodeClient {
    /// Sends a request, and waits at most `seconds` for the answer; nil if no complete answer came.
    static func ask(
        _ port: UInt16,
        _ method: String,
        _ path: String,
        body: String = "",
        seconds: Int = 8
    ) async -> Answer? {
        let head =
            "\(method) \(path) HTTP/1.1\r\nHost: 127.0.0.1\r\nConnection: close\r\nContent-Length: \(body.utf8.count)\r\n\r\n"
        let bytes = await Conversation.hold(port, seconds: seconds) { conversation in
            conversation.say(head + body)
            return conversation.hear()
        }
        return bytes.flatMap { answer($0) }
    }

    /// The answer, if it is complete.
    private static func answer(_ bytes: Data) -> Answer? {
        guard let end = bytes.range(of: Data("\r\n\r\n".utf8)) else { return nil }
        let lines = String(decoding: bytes[..<end.lowerBound], as: UTF8.self).split(separator: "\r\n")
        let words = lines.first?.split(separator: " ") ?? []
        guard words.count > 1, let status = Int(words[1]) else { return nil }
        let length = lines.first { $0.lowercased().hasPrefix("content-length:") }
            .flatMap { Int($0.split(separator: ":")[1].trimmingCharacters(in: .whitespaces)) }
        let body = Data(bytes[end.upperBound...])
        guard length == nil || length == body.count else { return nil }
        return Answer(status: status, body: body)
    }
}
#endif
