#if Server
import HTTPTypes
import Hummingbird
import NIOCore
import Platform
import ServerAPI

extension Response {
    private static let pieceBytes = 256 << 10

    init(_ response: APIResponse) {
        var headers = HTTPFields()
        for (name, value) in response.headers {
            if let field = HTTPField.Name(name) { headers[field] = value }
        }
        let body: ResponseBody
        switch response.body {
        case .bytes(let bytes):
            body = bytes.isEmpty ? ResponseBody() : ResponseBody(byteBuffer: ByteBuffer(bytes: bytes))
        case .file(let file, let size):
            body = ResponseBody(contentLength: size) { writer in
                // Reading the file is blocking I/O, so do it on the global executor instead of the event loop.
                try await withTaskExecutorPreference(globalConcurrentExecutor) {
                    try await Self.send(file, size, to: &writer)
                }
            }
        }
        self.init(status: HTTPResponse.Status(code: response.status), headers: headers, body: body)
    }

    /// Streams a file in chunks with backpressure, so that memory use is bounded.
    @concurrent private static func send(
        _ file: File,
        _ count: Int,
        to writer: inout any ResponseBodyWriter
    ) async throws {
        var left = count
        while left > 0, case let piece = try file.read(atMost: min(left, pieceBytes)), !piece.isEmpty {
            left -= piece.count
            try await writer.write(ByteBuffer(bytes: piece))
        }
        // Throwing closes the connection, so that the client cannot mistake a truncated file for a complete one.
        guard left == 0 else { throw ChannelError.eof }
        try await writer.finish(nil)
    }
}
#endif
