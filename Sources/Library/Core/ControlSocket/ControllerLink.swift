internal import HoldfastTextFormats
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// A transport from a region to a controller in another process.
///
/// `HTTPLink`, in the product `HoldfastHTTP`, implements it over HTTP.
public protocol ControllerLink: Sendable {
    /// Delivers a message to `RegionService.respond(to:from:)` in the store's region, and returns the response.
    ///
    /// The response must be the one to this same message. The call must throw if no response arrives within a few
    /// seconds, and promptly when its task is cancelled. The caller then retries, which is safe.
    func send(_ message: [UInt8]) async throws -> [UInt8]
}

extension ControlTarget {
    /// Handles a message from a ``ControllerLink``; operator commands are not allowed.
    package func respond(toLinkMessage message: [UInt8]) async -> [UInt8] {
        do throws(HoldfastError) {
            let request = try ControlMessage(decoding: message[...])
            guard ControlMessage.linkKinds.contains(request.kind) else {
                throw .malformed("a link takes only 'lease', 'lead', 'append', 'sync', 'wal-start' and 'wal-append'")
            }
            if request.kind == "append", case .writes(let writes) = request.content,
                request.members.all.allSatisfy({ $0.0 == "regions" || $0.0 == "commutes" }),
                let regions = try? request.members.required("regions", [RegionID].self)
            {
                let commutes = try request.read { (members) throws(JSONError) in
                    try members.optional("commutes") == true
                }
                try await append(fromOutbox: writes, to: regions, commutes: commutes)
            } else {
                let response = try await ControlSession(by: "a link") { self }.respond(to: request) { _ in }
                guard request.kind == "append" else { return response.encodedForLink }
            }
            // Omit the append's receipts from the response: with many regions, they would exceed the size that a link
            // reads.
            return ControlMessage("ok", ["queued": true]).encodedForLink
        } catch {
            return ControlMessage(error).encodedForLink
        }
    }
}

extension ControlMessage {
    /// The kinds of request that a link carries.
    package static let linkKinds = ["lease", "lead", "append", "sync", "wal-start", "wal-append"]

    /// Whether the bytes that a link is to send are a lease request.
    package static func isLeaseRequest(_ message: [UInt8]) -> Bool { message.starts(with: "lease ".utf8) }

    /// The message without its length prefix, as the body of an HTTP request or response.
    package var encodedForLink: [UInt8] { Array(encoded()[4...]) }
}
