package import Holdfast

/// The database of a region, whose only data is the list of the requests that have had an effect.
package final class RegionDatabase: Sendable {
    private let (writer, receiver, relay): (DatabaseConnection, DatabaseConnection, DatabaseConnection)
    private let step: @Sendable () -> Void

    /// Connects, and creates the tables.
    ///
    /// `step`: Called after each statement of a transaction, and after each one of the relay that finds or deletes a write.
    package init(_ place: String, step: @escaping @Sendable () -> Void = {}) throws {
        writer = try DatabaseConnection(place)
        receiver = try DatabaseConnection(place)
        relay = try DatabaseConnection(place)
        self.step = step
        // No key, so that a request that has two effects has two rows.
        for statement in OutboxTable.schema + AppliedTable.schema + ["CREATE TABLE IF NOT EXISTS effects (id TEXT)"] {
            try writer.run(statement)
        }
    }

    /// The requests, sorted.
    package func effects() throws -> [String] { try relay.run("SELECT id FROM effects").sorted() }

    /// The number of writes in the outbox.
    package func saved() throws -> Int { try relay.run("SELECT 'x' FROM holdfast_outbox").count }

    /// Removes all rows.
    package func clear() throws {
        for table in ["effects", "holdfast_outbox", "holdfast_outbox_counter", "holdfast_applied", "holdfast_requests"]
        {
            try writer.run("DELETE FROM \(table)")
        }
    }

    /// The closure for a `RegionService`.
    package var outbox: RegionService.Query {
        { [relay, step] statement in
            let rows = try await beside { try relay.run(statement) }
            // The relay's polls of other tables depend on the time, and would give the steps other numbers in each run.
            if statement.contains("FROM holdfast_outbox ") || statement.contains("FROM holdfast_outbox\n"),
                !rows.isEmpty || statement.hasPrefix("DELETE")
            {
                step()
            }
            return rows
        }
    }

    /// Takes the request of a client, and returns whether it is new.
    @discardableResult
    package func take(_ id: String) async throws -> Bool {
        try await transaction(writer) { query in
            try OutboxTable.save(request: id, key: "k", value: id.utf8, query: query) {
                _ = try query("INSERT INTO effects VALUES ('\(id)')")
            }
        }
    }

    private func transaction<Value: Sendable>(
        _ connection: DatabaseConnection,
        _ body: @escaping @Sendable ((String) throws -> [String]) throws -> Value
    ) async throws -> Value {
        try await beside { [step] in
            func query(_ statement: String) throws -> [String] {
                defer { step() }
                return try connection.run(statement)
            }
            try connection.run("BEGIN")
            do {
                let value = try body(query)
                _ = try query("COMMIT")
                return value
            } catch {
                try connection.run("ROLLBACK")
                throw error
            }
        }
    }
}

extension RegionDatabase: ReplayTarget {
    /// Applies a batch.
    package func send(_ batch: ReplayBatch) async throws {
        try await transaction(receiver) { query in
            try ReceivedBatch(batch).apply(query: query) { new in
                for write in new { _ = try query("INSERT INTO effects VALUES ('\(write.valueText)')") }
            }
        }
    }

    /// Applies the writes of other regions.
    package func apply(_ writes: [OutstandingWrite]) async throws {
        try await transaction(receiver) { query in
            try AppliedTable.apply(writes, query: query) { new in
                for write in new { _ = try query("INSERT INTO effects VALUES ('\(write.valueText)')") }
            }
        }
    }

    /// Returns at once.
    package func probe() {}
}
