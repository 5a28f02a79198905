internal import HoldfastPlatform
public import ReplayFormat

extension ReplicatedDatabase {
    /// A region's own database: the dedicated connection, the function that applies a write, and their settings.
    ///
    /// The product `HoldfastGRDB` creates one for GRDB. For another driver, run `ConnectionConformance` from the product
    /// `HoldfastTesting`.
    public struct Backend: Sendable {
        /// Applies a write under the rules of ``ReplicatedDatabase/Change``, and returns its result, if it has one.
        ///
        /// Each region stores the result that its own call has returned, so the result must be deterministic too.
        public typealias Apply = @Sendable (_ write: OutstandingWrite) async throws -> [UInt8]?

        /// The maximum size of a result, in bytes; a request with a larger one is rejected with `tooLarge`.
        public static let resultSizeMax = 256 << 10

        /// Runs a statement on the dedicated connection, and returns the first column of its rows as text.
        public let connection: RegionService.Query
        let apply: Apply

        /// Classifies an error of your function: true to retry the request, false to reject it, and nil if unknown.
        ///
        /// For nil, Holdfast classifies the driver's errors by the SQLSTATE or the first words of the English message
        /// in their description, and any other error rejects the request. A request whose connection was lost, or that
        /// has met corruption, is never rejected.
        public var isTransient: @Sendable (_ error: any Error) -> Bool? = { _ in nil }

        /// Classifies the driver's errors by their result codes, so that no text is examined; nil for other errors.
        package var causeByCode: (@Sendable (_ error: any Error) -> ErrorCause?)?
        let errorFormat = Lock<ErrorFormat?>(nil)

        /// Returns whether the open transaction of a SQLite connection has unresolved foreign keys.
        ///
        /// Call `sqlite3_db_status` with `SQLITE_DBSTATUS_DEFERRED_FKS` on the dedicated connection, and return whether
        /// the current value is not zero. If this is nil, the default, each write scans all tables that have a deferred
        /// foreign key. `HoldfastGRDB` sets it, and it is never called for PostgreSQL.
        public var hasDeferredViolations: (@Sendable () async throws -> Bool)?

        /// The executor on which Holdfast applies a batch of writes; nil, the default, keeps that of the calling task.
        ///
        /// With the driver's own queue or event loop, the statements of a batch need no switch of threads. The
        /// backend's closures are then called both on that executor and elsewhere. They must not block while they wait
        /// for it, as `DispatchQueue.sync` does, because that would deadlock. `HoldfastGRDB` sets it unless its
        /// configuration has a target queue, whose other work would have to wait for the whole batch.
        public var executor: (any TaskExecutor)?

        /// How long request IDs and results are kept at least, in milliseconds; nil, the default, keeps them for ever.
        ///
        /// A request that is repeated after its ID has expired takes effect again.
        public var requestRetentionMilliseconds: Int64?

        /// Whether this database takes part in the comparison of rows.
        public var comparesRows = true

        /// The tables and columns that may differ between the regions, as `table` or `table.column`.
        ///
        /// A PostgreSQL table outside the schema of Holdfast's tables is `schema.table`. The primary's list applies to
        /// all regions.
        public var excludedFromComparison: [String] = []

        /// False for a function without results, whose service may lack the privilege to create their table.
        private(set) var storesResults = true

        /// Creates a backend.
        ///
        /// - Parameters:
        ///   - connection: Runs a statement. It must use one connection, which nothing but `apply` shares, because
        ///     Holdfast sends BEGIN and COMMIT through it.
        ///   - apply: Applies a write on that connection.
        public init(connection: @escaping RegionService.Query, apply: @escaping Apply) {
            (self.connection, self.apply) = (connection, apply)
        }

        init(_ connection: @escaping RegionService.Query, withoutResults change: @escaping Change) {
            self.init(connection: connection) { write in
                try await change(write)
                return nil
            }
            storesResults = false
        }
    }
}
