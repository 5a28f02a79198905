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
        ///
        /// Holdfast resets this state of the connection after every write:
        ///
        /// - On PostgreSQL: settings, the role, cursors, statements of `PREPARE` and temporary objects. The connection
        ///   keeps the settings, role, prepared statements and temporary objects that it had when the service started.
        ///   A temporary table that was empty then is emptied again.
        /// - On SQLite: temporary objects; the pragmas `case_sensitive_like`, `defer_foreign_keys`,
        ///   `ignore_check_constraints`, `legacy_alter_table` and `recursive_triggers`; GRDB's cached schema. The
        ///   connection keeps the pragmas that it had when the service started, and its temporary objects of that time
        ///   with their rows.
        ///
        /// On SQLite, dropping a table deletes its rows under the rules of its foreign keys. If the keys of temporary
        /// tables form a cycle, the write must clear those references itself, or it may be rejected.
        ///
        /// On PostgreSQL, the reset needs the language `plpgsql`, which every role may use by default. Holdfast stores
        /// the reset beside its tables, as a procedure whose name begins with `holdfast_reset_`, if the service may
        /// create one and every role may use that schema. Otherwise it sends the same code as a block, which is slower.
        /// A migration that loops over the schema's functions should skip that procedure. You can drop it at any time,
        /// for example in order to drop the role that owns it.
        ///
        /// After a reconnect, the options of the new connection apply. The values that you had `SET` at the start
        /// remain, unless the new connection has another user.
        public typealias Apply = @Sendable (_ write: OutstandingWrite) async throws -> [UInt8]?

        /// The maximum size of a result, in bytes; a request with a larger one is rejected with `tooLarge`.
        public static let resultSizeMax = 256 << 10

        /// Runs a statement on the dedicated connection, and returns the first column of its rows as text.
        ///
        /// Holdfast passes complete statements without parameters. Return one element for each row, and `[]` for a
        /// statement without rows. The statements work on PostgreSQL and on SQLite 3.35 or later.
        ///
        /// On SQLite, Holdfast adds three to five short statements to an ordinary write. Compiling them and switching
        /// threads for them costs more than running them, so set ``executor``, and cache compiled statements by their
        /// text. Limit the cache, because some statements of each transaction never recur.
        public let connection: RegionService.Query
        let apply: Apply

        /// Classifies an error of your function: true to retry the request, false to reject it, and nil if unknown.
        ///
        /// A request whose connection was lost, or that has met corruption, is never rejected.
        ///
        /// For nil, `HoldfastGRDB` classifies the error by its result code. With another driver, Holdfast examines the
        /// type of error that your `connection` closure throws, also inside an error of yours that wraps it. **Any
        /// other error rejects the request**, whatever its text says. An error of the driver's type is classified by
        /// the SQLSTATE in its description, or else by the first words of the English message, so that the data in an
        /// error has no influence. To learn the format of the descriptions, Holdfast runs one failing statement,
        /// `RELEASE SAVEPOINT holdfast_no_such_savepoint`.
        ///
        /// On PostgreSQL, include the SQLSTATE in the description of your driver's errors, or else the whole message
        /// with its context. A function can raise an exception that begins with a client's text, and without those,
        /// Holdfast could mistake it for one of PostgreSQL's own errors. If a description has no SQLSTATE, and quotes
        /// the statement first, Holdfast cannot tell where the message begins. It then searches the whole description,
        /// and never marks the region as corrupt.
        ///
        /// On SQLite, begin the description with the name of the extended result code. A write that disagrees with a
        /// full-text index fails with `SQLITE_CORRUPT_VTAB`, which is retried, but its message alone is that of a
        /// damaged database.
        public var isTransient: @Sendable (_ error: any Error) -> Bool? = { _ in nil }

        /// Classifies the driver's errors by their result codes, so that no text is examined; nil for other errors.
        package var causeByCode: (@Sendable (_ error: any Error) -> ErrorCause?)?
        let errorFormat = Lock<ErrorFormat?>(nil)

        /// Returns whether the open transaction of a SQLite connection has unresolved foreign keys.
        ///
        /// Call `sqlite3_db_status` with `SQLITE_DBSTATUS_DEFERRED_FKS` on the dedicated connection, and return whether
        /// the current value is not zero, as `Examples/Profiles` does. The cost then does not depend on the size of any
        /// table. Only a write that violates a key causes a scan, which finds the table's name for the error.
        /// `HoldfastGRDB` sets this property, and it is never called for PostgreSQL.
        ///
        /// If it is nil, the default, the check has these limits:
        ///
        /// - Each write scans every table that declares a deferred foreign key. After `PRAGMA defer_foreign_keys`, it
        ///   scans all tables with foreign keys.
        /// - Rows that violate a foreign key from the start can mislead the check when a write inserts their parent.
        ///   Find them with `PRAGMA foreign_key_check`, and repair them before you replicate the database.
        /// - A write that resolves a deferred violation must not turn `defer_foreign_keys` on and off again around that
        ///   step. SQLite would still count the violation, which the scan cannot see, so the accepted write could never
        ///   commit. Set that pragma before the write's first change.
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
        /// all regions. A write may draw from the sequence of such a column, and from one that the list names.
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
