internal import Foundation
internal import Holdfast
private import Platform

#if canImport(FoundationNetworking)
internal import FoundationNetworking
#endif

/// The answer of a region.
struct HTTPAnswer: Sendable {
    var status: Int
    /// Whether the connection broke before the end of the answer.
    var isBroken: Bool
    /// The beginning of its body.
    var text: String
    /// The address to which the region redirects.
    var location: String?
    /// The wait that the region asks for.
    var retryAfterMilliseconds: Int64?
}

/// The outcome of a request.
enum HTTPOutcome: Sendable {
    case answered(HTTPAnswer)
    /// There was no answer; `isSent` says whether any part of the body was sent.
    case failed(String, isSent: Bool)
}

/// Sends requests; it follows no redirects, and reads only the beginning of an answer.
final class HTTPClient: NSObject, URLSessionDataDelegate, Sendable {
    /// A request under way.
    private struct Exchange: Sendable {
        let textBytesMax: Int
        var response: HTTPURLResponse?
        var received = 0
        var beginning: [UInt8] = []
        /// Whether the request was cancelled because the rest of the answer is not needed.
        var isCutOff = false
        /// Whether the request was cancelled because there was no connection in time.
        var isUnconnected = false
        var waiting: CheckedContinuation<HTTPOutcome, Never>?
        /// The result, if it came before the wait for it.
        var outcome: HTTPOutcome?
    }

    static let answerBytesMax = 64 << 10
    private static let answerSecondsMax = 5
    private static let connectSecondsMax = 10

    /// One session for all requests, so that connections are reused; it stores no cookies, answers or passwords.
    private static let session: URLSession = {
        let configuration = URLSessionConfiguration.ephemeral
        configuration.httpCookieStorage = nil
        configuration.httpShouldSetCookies = false
        configuration.httpCookieAcceptPolicy = .never
        configuration.urlCache = nil
        configuration.urlCredentialStorage = nil
        configuration.requestCachePolicy = .reloadIgnoringLocalCacheData
        // Each region has one request under way, and requests to the same host must not wait for each other.
        configuration.httpMaximumConnectionsPerHost = 1024
        return URLSession(configuration: configuration, delegate: client, delegateQueue: nil)
    }()
    private static let client = HTTPClient()

    /// The requests under way, by the identifiers of their tasks.
    private let exchanges = Lock<[Int: Exchange]>([:])

    /// Sends a request, and returns the answer; a cancellation of the task ends the request at once.
    static func send(_ request: URLRequest, textBytesMax: Int = 500) async -> HTTPOutcome {
        let task = session.dataTask(with: request)
        client.exchanges.withLock { $0[task.taskIdentifier] = Exchange(textBytesMax: textBytesMax) }
        let outcome = await withTaskCancellationHandler {
            await withCheckedContinuation { waiting in
                let early = client.change(task) { exchange -> HTTPOutcome? in
                    if exchange.outcome == nil { exchange.waiting = waiting }
                    return exchange.outcome
                }
                // The request was cancelled before it began.
                if let outcome = early.flatMap(\.self) { return waiting.resume(returning: outcome) }
                task.resume()
                // Hold the task weakly, because it keeps the whole body.
                DispatchQueue.global().asyncAfter(deadline: .now() + .seconds(connectSecondsMax)) { [weak task] in
                    if let task, task.countOfBytesSent == 0 { client.giveUpConnecting(task) }
                }
            }
        } onCancel: {
            task.cancel()
        }
        client.exchanges.withLock { $0[task.taskIdentifier] = nil }
        return outcome
    }

    /// Changes the state of a request; nil if the request is over.
    @discardableResult
    private func change<Value>(_ task: URLSessionTask, _ body: (inout Exchange) -> Value) -> Value? {
        exchanges.withLock { exchanges in
            guard var exchange = exchanges[task.taskIdentifier] else { return nil }
            defer { exchanges[task.taskIdentifier] = exchange }
            return body(&exchange)
        }
    }

    /// Stops reading an answer whose status is known: a redirect, or one that is too long or takes too long.
    private func cutOff(_ task: URLSessionTask) {
        if change(task, { $0.isCutOff = true }) != nil { task.cancel() }
    }

    /// Cancels a request that has sent nothing yet.
    private func giveUpConnecting(_ task: URLSessionTask) {
        if change(task, { $0.isUnconnected = true }) != nil { task.cancel() }
    }

    // MARK: As the session's delegate

    func urlSession(
        _ session: URLSession,
        task: URLSessionTask,
        willPerformHTTPRedirection response: HTTPURLResponse,
        newRequest request: URLRequest,
        completionHandler: @escaping @Sendable (URLRequest?) -> Void
    ) {
        // Never call the handler: Foundation traps if the task is cancelled at the same moment.
        change(task) { $0.response = response }
        cutOff(task)
    }

    func urlSession(
        _ session: URLSession,
        task: URLSessionTask,
        didReceive challenge: URLAuthenticationChallenge,
        completionHandler: @escaping @Sendable (URLSession.AuthChallengeDisposition, URLCredential?) -> Void
    ) {
        // There is no password to offer, so the refusal is the final answer.
        completionHandler(.cancelAuthenticationChallenge, nil)
    }

    func urlSession(
        _ session: URLSession,
        dataTask: URLSessionDataTask,
        didReceive response: URLResponse,
        completionHandler: @escaping @Sendable (URLSession.ResponseDisposition) -> Void
    ) {
        change(dataTask) { $0.response = response as? HTTPURLResponse }
        completionHandler(.allow)
        DispatchQueue.global().asyncAfter(deadline: .now() + .seconds(Self.answerSecondsMax)) { [weak dataTask] in
            if let dataTask { self.cutOff(dataTask) }
        }
    }

    func urlSession(_ session: URLSession, dataTask: URLSessionDataTask, didReceive data: Data) {
        let isTooLong = change(dataTask) { exchange in
            exchange.received += data.count
            exchange.beginning += data.prefix(exchange.textBytesMax - exchange.beginning.count)
            return exchange.received > Self.answerBytesMax && !exchange.isCutOff
        }
        if isTooLong == true { cutOff(dataTask) }
    }

    func urlSession(_ session: URLSession, task: URLSessionTask, didCompleteWithError error: (any Error)?) {
        let ended = change(task) { exchange in
            let outcome = Self.outcome(exchange, error, isSent: task.countOfBytesSent > 0)
            exchange.outcome = outcome
            return (exchange.waiting.take(), outcome)
        }
        if let (waiting, outcome) = ended { waiting?.resume(returning: outcome) }
    }

    private static func outcome(_ exchange: Exchange, _ error: (any Error)?, isSent: Bool) -> HTTPOutcome {
        guard let response = exchange.response else {
            let reason = error?.localizedDescription ?? "the connection was closed"
            return .failed(
                exchange.isUnconnected ? "no connection within \(connectSecondsMax) seconds" : reason,
                isSent: isSent
            )
        }
        let answer = HTTPAnswer(
            status: response.statusCode,
            isBroken: error != nil && !exchange.isCutOff,
            text: String(decoding: exchange.beginning, as: UTF8.self).trimmingCharacters(in: .whitespacesAndNewlines),
            location: response.value(forHTTPHeaderField: "Location"),
            retryAfterMilliseconds: response.value(forHTTPHeaderField: "Retry-After").flatMap {
                retryAfter($0, response.value(forHTTPHeaderField: "Date"))
            }
        )
        return .answered(answer)
    }

    /// Parses `Retry-After`: seconds, or a date, which is compared with the answer's own `Date` if there is one.
    static func retryAfter(_ text: String, _ date: String?) -> Int64? {
        let text = text.trimmingCharacters(in: .whitespaces)
        if let seconds = UInt32(text) { return Int64(seconds) * 1000 }
        guard let end = self.date(text) else { return nil }
        let now = date.flatMap(self.date) ?? Date()
        return Int64(min(max(0, end.timeIntervalSince(now)), 1e9) * 1000)
    }

    /// Parses a date in the format of HTTP or in one of the two older formats.
    private static func date(_ text: String) -> Date? {
        let formatter = DateFormatter()
        formatter.locale = Locale(identifier: "en_US_POSIX")
        formatter.timeZone = TimeZone(secondsFromGMT: 0)
        for format in ["EEE, dd MMM yyyy HH:mm:ss zzz", "EEEE, dd-MMM-yy HH:mm:ss zzz", "EEE MMM d HH:mm:ss yyyy"] {
            formatter.dateFormat = format
            if let date = formatter.date(from: text) { return date }
        }
        return nil
    }
}

extension URLRequest {
    /// Creates a request with the user's headers, which can replace the `type` of the body.
    init(_ method: String, _ url: URL, type: String, _ headers: [String: String]) throws(ReplayMisdirected) {
        if let fault = url.postFault { throw ReplayMisdirected("\(url.shown) cannot be posted to: \(fault).") }
        self.init(url: url)
        httpMethod = method
        setValue(type, forHTTPHeaderField: "Content-Type")
        for (name, value) in headers {
            guard HTTPHeader.isValid(name, value) else {
                throw ReplayMisdirected("A header for \(url.shown) has characters that no header may have.")
            }
            setValue(value, forHTTPHeaderField: name)
        }
    }
}
