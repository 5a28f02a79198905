/// A member of etcd, as one replica sees it.
package struct LogServer: Sendable, Codable {
    /// The size of the member's database.
    package struct Space: Sendable, Codable {
        var sizeBytes: UInt64
        /// The size without the pages that a defragmentation would release.
        var usedBytes: UInt64
        var quotaBytes: UInt64

        package init(sizeBytes: UInt64, usedBytes: UInt64, quotaBytes: UInt64) {
            (self.sizeBytes, self.usedBytes, self.quotaBytes) = (sizeBytes, usedBytes, quotaBytes)
        }

        /// The fraction of the quota that the database takes; etcd rejects all writes at 1.
        var quotaUse: Double { Double(sizeBytes) / Double(max(1, quotaBytes)) }
    }

    var endpoint: String
    /// For how long the member has been failing while the rest of etcd works; 0 if it is not.
    var failingMs: Int64
    var failure: String?
    /// Nil if the member's metrics cannot be read, as through a gRPC proxy.
    var space: Space?
    /// The recent mean duration of a sync of its disk; nil if that is not known.
    var syncMs: Int64?

    /// What is said of etcd if the cause of a failure is not known.
    package static let silence = "etcd is not responding."

    package init(endpoint: String, failingMs: Int64, failure: String?, space: Space?, syncMs: Int64?) {
        (self.endpoint, self.failingMs, self.failure) = (endpoint, failingMs, failure)
        (self.space, self.syncMs) = (space, syncMs)
    }
}
