private import Dispatch
internal import FoundationEssentials
package import HoldfastCore
private import HoldfastCurl
private import HoldfastPlatform
package import HoldfastTextFormats

/// Reads and changes the store of a `holdfast-node` through its HTTP API; each call blocks until the response.
package struct NodeClient: Sendable {
    /// The name of the limit in the error `tooLarge` if a proxy has refused the size of a request.
    package static let proxyLimit = "proxyBodyBytes"
    /// The size limit of a response, which has room for the largest `RowExcerpt` plus one row, encoded in base64.
    private static let responseBytesMax = 4 * RowExcerpt.bytesMax

    /// The rows that each node has sent; a command creates several clients, and they share these.
    private static let caches = Lock<[String: RowCache]>([:])

    private let base: String
    private let errors: NodeErrors
    private let headers: [String: String]
    private let tls: HTTPClientTLS

    /// Creates a client for the API at `address`, the base URL to which each route's path is appended.
    package init(_ address: HTTPAddress, token: String?, _ tls: HTTPClientTLS) {
        base = String(address.text.reversed().drop { $0 == "/" }.reversed())
        errors = NodeErrors(base, address.url)
        (headers, self.tls) = (token.map { ["Authorization": "Bearer \($0)"] } ?? [:], tls)
    }

    /// Fetches raw table rows as of the store's last commit, and a description of the process that has the store open.
    package func read(_ request: RowExcerpt.Request) throws(HoldfastError) -> (excerpt: RowExcerpt, owner: String?) {
        var cache = Self.caches.withLock { $0.removeValue(forKey: base) } ?? RowCache()
        defer { Self.caches.withLock { [cache] in $0[base] = cache } }
        var owner: String?
        let excerpt = try cache.read(request) { (request) throws(HoldfastError) in
            let body = try call("/read", request.json.text, seconds: 60, isChange: false)
            do throws(JSONError) {
                let members = JSONFields(json: try JSON(parsing: body)) ?? [:]
                owner = try members.optional("openedBy")
                return try RowExcerpt(members)
            } catch {
                throw errors.unreadable(error.description)
            }
        }
        return (excerpt, owner)
    }

    /// Executes a request of the control protocol; `milliseconds` limits the wait for the response, unless it is
    /// negative.
    package func execute(_ request: ControlMessage, within milliseconds: Int64) throws(HoldfastError) -> ControlMessage
    {
        // A failover responds only after the leases have expired, and a switchover may take an hour.
        let isLong = ["fail", "switchover"].contains(request.kind)
        let seconds = milliseconds >= 0 ? UInt64(milliseconds / 1000 + 1) : isLong ? 2 * 3600 : 300
        let isChange = ControlOperation.all[request.kind]?.role != .read
        let body = try call("/control", request.encodedForLink, seconds: seconds, isChange: isChange)
        guard let response = try? ControlMessage(decoding: body[...]) else {
            throw errors.unreadable("it is not a control message")
        }
        guard response.kind == "ok" else { throw try response.read(HoldfastError.init) }
        return response
    }

    /// The problems that the node's status shows, as `GET /overview` lists them.
    package func problems() throws(HoldfastError) -> [JSONFields] {
        let body = try call("/overview", nil, seconds: 60, isChange: false)
        do throws(JSONError) {
            return try (JSONFields(json: try JSON(parsing: body)) ?? [:]).required("problems")
        } catch {
            throw errors.unreadable(error.description)
        }
    }

    /// The state of the deliveries to each region, as `GET /status` shows it; a replica gets it from the leader.
    package func deliveries() throws(HoldfastError) -> [JSONFields] {
        let body = try call("/status", nil, seconds: 10, isChange: false)
        do throws(JSONError) {
            let regions: [JSONFields] = try (JSONFields(json: try JSON(parsing: body)) ?? [:]).required("regions")
            return regions.compactMap { try? $0.required("delivery") }
        } catch {
            throw errors.unreadable(error.description)
        }
    }

    /// Downloads the data file of a new backup to `path`, which must not exist yet.
    package func downloadBackup(to path: String) throws(HoldfastError) {
        let file = try system { () throws(SystemError) in try File(appendingTo: path) }
        let failure = Lock<SystemError?>(nil)
        do throws(HoldfastError) {
            // The node responds only after it has copied and verified the whole store.
            _ = try call("/backup", [], seconds: 2 * 3600, isChange: false) { piece in
                do throws(SystemError) { try file.write(piece) } catch { failure.withLock { $0 = error } }
                return failure.withLock { $0 == nil }
            }
        } catch {
            throw failure.withLock { $0 }.map { HoldfastError($0).at(path) } ?? error
        }
    }

    /// Posts `body`, or sends a `GET` if it is nil.
    private func call(
        _ route: String,
        _ body: [UInt8]?,
        seconds: UInt64,
        isChange: Bool,
        download: (@Sendable ([UInt8]) -> Bool)? = nil
    ) throws(HoldfastError) -> [UInt8] {
        var request: CurlRequest
        do {
            let address = try HTTPAddress(base + route)
            request = try CurlRequest(
                body == nil ? "GET" : "POST",
                address.url,
                as: address.text,
                type: "text/plain",
                headers: headers,
                tls: tls,
                body: body
            )
        } catch {
            throw HoldfastError(code: .invalidConfiguration, message: "\(error)")
        }
        (request.silenceSecondsMax, request.wholeBodyBytesMax) = (seconds, Self.responseBytesMax)
        // Send changes on a new connection, because libcurl resends a request if a reused connection closes. Resending
        // an append of writes that have no identity would queue them twice.
        request.needsNewConnection = isChange
        request.download = download
        switch Self.send(request) {
        case .failure(let error): throw errors.noResponse(error.reason, isInDoubt: isChange && error.isSent)
        case .success(let response) where response.isBroken:
            throw errors.noResponse("the response was cut off", isInDoubt: isChange)
        case .success(let response) where response.status == 200 && !response.isWebPage: return response.body
        case .success(let response): throw errors.refusal(response, requestBytes: body?.count ?? 0, isChange: isChange)
        }
    }

    /// Sends a request, and blocks the calling thread until the response arrives.
    ///
    /// The request's task runs outside Swift's cooperative pool, because the caller may be blocking that pool's only
    /// thread.
    private static func send(_ request: CurlRequest) -> Result<CurlResponse, CurlError> {
        let (result, done) = (Lock<Result<CurlResponse, CurlError>?>(nil), DispatchSemaphore(value: 0))
        Task(executorPreference: executor) {
            do throws(CurlError) {
                let response = try await CurlClient.send(request)
                result.withLock { $0 = .success(response) }
            } catch {
                result.withLock { $0 = .failure(error) }
            }
            done.signal()
        }
        done.wait()
        guard let result = result.withLock({ $0 }) else { preconditionFailure("the task sets the result first") }
        return result
    }

    private static let executor: ClosureExecutor = {
        let queue = DispatchQueue(label: "holdfast.node-client")
        return ClosureExecutor { queue.async(execute: $0) }
    }()
}
