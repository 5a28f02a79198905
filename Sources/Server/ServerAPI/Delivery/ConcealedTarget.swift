internal import Holdfast

/// A target whose errors show no variable of the configuration file.
///
/// Their text reaches the log, the status, and the store, as the reason of a pause or of a dead letter.
struct ConcealedTarget: NegotiatingTarget {
    private struct Refusal: Error, CustomStringConvertible {
        var description: String
    }

    var target: any NegotiatingTarget
    var concealment: Concealment

    func send(_ batch: ReplayBatch) async throws {
        do { try await target.send(batch) } catch { throw concealed(error) }
    }

    func send(_ batch: ReplayBatch, _ options: SendOptions) async throws -> ReceiverFeatures {
        do { return try await target.send(batch, options) } catch { throw concealed(error) }
    }

    func exchange(_ message: [UInt8], for batch: ReplayBatch?) async throws -> [UInt8] {
        do { return try await target.exchange(message, for: batch) } catch { throw concealed(error) }
    }

    func probe() async throws {
        do { try await target.probe() } catch { throw concealed(error) }
    }

    /// Changes the text of an error, but not its type, by which the replay decides what to do.
    private func concealed(_ error: any Error) -> any Error {
        let text = concealment.applied(to: "\(error)")
        switch error {
        case var error as RegionUnavailable:
            error.description = text
            return error
        case let error as BatchDeclined: return BatchDeclined(error.reason, text)
        case is ReplayMisdirected: return ReplayMisdirected(text)
        case is CancellationError: return error
        default: return Refusal(description: text)
        }
    }
}
