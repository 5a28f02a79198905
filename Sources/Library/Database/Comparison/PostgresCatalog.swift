/// The comparison's SQL for PostgreSQL 11 and later.
struct PostgresCatalog: Catalog {
    let query: RegionService.Query

    private static let settings = [
        ("TimeZone", "UTC"), ("DateStyle", "ISO, MDY"), ("IntervalStyle", "postgres"), ("extra_float_digits", "3"),
        ("bytea_output", "hex"), ("lc_monetary", "C"),
        // A range must use the index of the primary key even if the table's statistics are outdated.
        ("enable_sort", "off"), ("jit", "off"),
        // A table whose policies would hide rows then raises an error, and is reported as not compared.
        ("row_security", "off"),
        // The region's writes wait while a range is read.
        ("lock_timeout", "100"), ("statement_timeout", "1500"),
    ]

    /// The application's tables, without unlogged ones, those of extensions, and schemas that follow another log.
    private static let tablesQuery = """
        SELECT c.oid, format('%I.%I', nspname, c.relname) AS quoted,
            CASE c.relnamespace WHEN own.relnamespace THEN '' ELSE nspname || '.' END || c.relname AS name
        FROM pg_class AS c JOIN pg_namespace AS n ON n.oid = c.relnamespace, pg_class AS own
        WHERE own.oid = to_regclass('holdfast_position') AND c.relkind = 'r' AND c.relpersistence = 'p'
        AND nspname NOT IN ('pg_catalog', 'information_schema') AND c.relname !~ '^holdfast_'
        AND n.oid NOT IN (SELECT relnamespace FROM pg_class WHERE relname = own.relname AND oid <> own.oid)
        AND NOT EXISTS (SELECT FROM pg_depend WHERE classid = c.tableoid AND objid = c.oid AND deptype = 'e')
        """

    func configureTransaction() async throws {
        _ = try await query(
            "SELECT " + Self.settings.map { "set_config('\($0)', '\($1)', true)" }.joined(separator: " || ")
        )
    }

    func tables() async throws -> [CatalogTable] {
        try await query("SELECT \(SQLDialect.postgres.joined("name", "quoted")) FROM (\(Self.tablesQuery)) AS t")
            .map(SQLDialect.fields).filter { $0.count == 2 }.map { CatalogTable(name: $0[0], sql: "ONLY " + $0[1]) }
    }

    func columns(of table: CatalogTable) async throws -> [CatalogColumn] {
        let place = "coalesce(array_position(conkey, attnum), 0)"
        // The columns for the database's locale differ between versions, so they are read through JSON.
        let collation = """
            CASE WHEN collname = 'default' THEN (
                SELECT concat(datcollate, to_json(d) ->> 'daticulocale', to_json(d) ->> 'datlocale')
                FROM pg_database AS d WHERE datname = current_database()
            ) ELSE concat(collname) END
            """
        return try await query(
            """
            SELECT \(SQLDialect.postgres.joined("attname", place, collation, "0")) FROM pg_attribute
            LEFT JOIN pg_constraint ON conrelid = attrelid AND contype = 'p'
            LEFT JOIN pg_collation ON pg_collation.oid = attcollation
            WHERE attrelid = to_regclass(\(SQLDialect.postgres.literal(String(table.sql.trimmingPrefix("ONLY ")))))
            AND attnum > 0 AND NOT attisdropped
            """
        ).compactMap(CatalogColumn.init)
    }

    func hasIndex(on table: CatalogTable, orderedBy columns: String) -> Bool { true }

    func volatileDefaults() async throws -> [(table: String, name: String, expression: String)] {
        // Reading a default needs a lock on its table, for which the region's writes must not wait.
        try await configureTransaction()
        let functions =
            "nextval|now|timeofday|(clock|statement|transaction)_timestamp|random[a-z_]*|uuid[a-z_]*v[147][a-z]*"
        let expression = "coalesce(pg_get_expr(adbin, adrelid), 'GENERATED AS IDENTITY')"
        return try await query(
            """
            SELECT \(SQLDialect.postgres.joined("t.name", "attname", expression)) FROM (\(Self.tablesQuery)) AS t
            JOIN pg_attribute ON attrelid = t.oid LEFT JOIN pg_attrdef ON adrelid = attrelid AND adnum = attnum
            WHERE NOT attisdropped
            AND (attidentity <> '' OR pg_get_expr(adbin, adrelid) ~ '(\(functions))[(]|CURRENT_(DATE|TIME)|LOCALTIME')
            """
        ).map(SQLDialect.fields).filter { $0.count == 3 }.map { ($0[0], $0[1], $0[2]) }
    }

    func sizeExpression(of column: String) -> String { "pg_column_size(\(column))" }

    func encodingExpression(for column: String) -> String {
        "'t' || encode(convert_to(CAST(\(column) AS TEXT), 'UTF8'), 'hex')"
    }

    func decodeKeyValue(_ word: String) -> (sql: String, text: String)? {
        // A literal without a type takes that of the column with which it is compared.
        text(hexadecimal: word.dropFirst()).map { (SQLDialect.postgres.literal($0), Int64($0) == nil ? "'\($0)'" : $0) }
    }

    func checksum(of columns: [String], in source: String) async throws -> (rows: UInt32, checksum: String) {
        let digest = "sha256(convert_to(CAST(ROW(\(columns.joined(separator: ", "))) AS TEXT), 'UTF8'))"
        let number = "CAST(CAST('x' || encode(substr(\(digest), 1, 8), 'hex') AS BIT(64)) AS BIGINT)"
        let row = try await query("SELECT concat(count(*), ' ', sum(\(number))) FROM (\(source)) AS part").first ?? ""
        return (UInt32(row.prefix { $0 != " " }) ?? 0, hash(row))
    }
}
