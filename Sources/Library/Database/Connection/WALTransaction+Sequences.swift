private import HoldfastTextFormats
internal import ReplayStore

// A PostgreSQL sequence is not rolled back, so its values differ between regions even without any fault.

extension WALTransaction {
    /// The error for a transaction in which a write has drawn from a sequence.
    struct DrawnSequence: Error, CustomStringConvertible {
        /// The column that owns the sequence, or else the sequence itself, as an exclusion names it.
        let name: String

        var description: String {
            """
            The write has drawn from the sequence of '\(printable(name))', whose values would differ between the \
            regions. It was rolled back. Set that value in the write, for example to write.sequence. If it may differ, \
            add '\(printable(name))' to excludedFromComparison.
            """
        }

        var refusal: HoldfastError { HoldfastError(code: .invalidConfiguration, message: description) }
    }

    /// Finds the locks that `nextval` holds until the transaction ends.
    ///
    /// Statements that create or alter a sequence also take that lock, but they take a stronger one too.
    private static let drawnSequencesQuery = """
        SELECT \(SQLDialect.postgres.joined("owner", "coalesce(owner || '.' || attname, owner)")) FROM (
            SELECT CASE t.relnamespace WHEN own.relnamespace THEN '' ELSE nspname || '.' END || t.relname AS owner, attname
            FROM (
                SELECT relation FROM pg_locks JOIN pg_sequence ON seqrelid = relation WHERE pid = pg_backend_pid()
                GROUP BY relation HAVING bool_or(mode = 'RowExclusiveLock')
                AND NOT bool_or(mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock'))
            ) AS drawn
            LEFT JOIN pg_depend ON classid = CAST('pg_class' AS regclass) AND objid = relation AND deptype IN ('a', 'i')
            LEFT JOIN pg_attribute ON attrelid = refobjid AND attnum = refobjsubid
            JOIN pg_class AS t ON t.oid = coalesce(attrelid, relation) AND t.relpersistence = 'p'
            JOIN pg_namespace AS n ON n.oid = t.relnamespace
            JOIN pg_class AS own ON own.oid = to_regclass('holdfast_position')
        ) AS named
        """

    /// Throws ``DrawnSequence`` if the transaction has drawn from a sequence that is not excluded.
    func checkSequences() async throws {
        let excluded = connection.backend.excludedFromComparison
        for names in try await connection.query(Self.drawnSequencesQuery).map(SQLDialect.fields) {
            if let name = names.last, !names.contains(where: excluded.contains) { throw DrawnSequence(name: name) }
        }
    }
}
