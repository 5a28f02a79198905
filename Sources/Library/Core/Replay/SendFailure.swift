internal import ReplayFormat
package import ReplayStore

/// An error that can describe itself without any text of a receiver.
package protocol SummarizedError: Error {
    /// That description; nil if the origin of the text is unknown.
    var summary: String? { get }
}

/// The two descriptions of a failed send.
///
/// A receiver's response, like the error of an application's sink, can quote keys, values and credentials. It therefore
/// goes to the status and the store, which have those anyway, but not to the log.
package struct SendFailure: Sendable {
    /// The status or the type of the error, for the log.
    package let summary: String
    package let text: String

    package init(_ error: any Error) {
        text = "\(error)"
        summary =
            (error as? any SummarizedError)?.summary ?? (error as? HoldfastError).map { "HoldfastError \($0.code)" }
            ?? "\(type(of: error))"
    }
}

/// The error for a batch that a region has rejected.
package struct BatchRejected: SummarizedError, CustomStringConvertible {
    package let summary: String?
    package let description: String

    package init(_ description: String, summary: String) { (self.description, self.summary) = (description, summary) }
}

extension RegionUnavailable: SummarizedError {
    /// Creates an error from a text of our own, and what the receiver has said.
    package init(own text: String, quoting quote: String = "", isUnreachable: Bool = false) {
        self.init(text + quote, isUnreachable: isUnreachable)
        summary = text
    }

    /// Creates the error for a success that lacks the receipt for `batch`; `response` says who has responded, and how.
    package init(_ response: String, withoutReceiptFor batch: ReplayBatch) {
        let advice =
            batch.receipts == .required || batch.deliveries.receipts != nil
            ? "If the receiver gives no receipts now, run 'holdfast region replay STORE --region \(batch.region) "
                + "--receipts auto'. While replicas are being upgraded, set 'off' first, and 'auto' after the next delivery"
            : "The receiver must take the receipt from the batch's last line"
        self.init(
            own: "\(response) without the receipt '\(DeliveryHeader.applied): \(batch.receipt)', so the batch stays "
                + "queued. Check the proxy's routes. \(advice)",
            isUnreachable: true
        )
    }
}

extension ReplayMisdirected: SummarizedError {
    package init(own text: String) {
        self.init(text)
        summary = text
    }
}
