import Foundation

/// The business logic: a client's request, and what it does to the tables.
public struct Change: Decodable, Sendable {
    /// The tables.
    public static let schema = [
        "CREATE TABLE IF NOT EXISTS profiles (id TEXT PRIMARY KEY, name TEXT NOT NULL, email TEXT NOT NULL UNIQUE)",
        "CREATE TABLE IF NOT EXISTS accounts (id TEXT PRIMARY KEY, balance BIGINT NOT NULL CHECK (balance >= 0))",
    ]
    /// Version 2 of the service has a new operation, which shows what happens during a rolling upgrade.
    private static let version = ProcessInfo.processInfo.environment["APP_VERSION"].flatMap { Int($0) } ?? 1

    /// The profile or the account.
    public let id: String
    private let op: String
    private let name: String?
    private let email: String?
    private let to: String?
    private let amount: Int32?

    /// Decodes the body of a request.
    public init(json: some Sequence<UInt8>) throws { self = try JSONDecoder().decode(Self.self, from: Data(json)) }

    /// Makes the change; a violated constraint refuses all of it.
    ///
    /// Returns the new balance if the change is to an account.
    @discardableResult
    public func apply(on database: Connection) async throws -> String? {
        let amount = Int64(amount ?? 0)
        switch op {
        case "put":
            let upsert = "INSERT INTO profiles VALUES ($1, $2, $3) ON CONFLICT (id) DO UPDATE SET name = $2, email = $3"
            try await database.run(upsert, id, name ?? "", email ?? "\(id)@example.org")
        case "delete": try await database.run("DELETE FROM profiles WHERE id = $1", id)
        case "add": return try await add(amount, to: id, database)
        case "transfer", "split":
            let debited = try await add(-amount, to: id, database)
            let credited = try await add(amount, to: to ?? "", database)
            return to == id ? credited : debited
        case "verify" where Self.version >= 2:
            try await database.run("UPDATE profiles SET name = name || ' (verified)' WHERE id = $1", id)
        default: throw DatabaseError(description: "unknown operation \(op)")
        }
        return nil
    }

    private func add(_ amount: Int64, to account: String, _ database: Connection) async throws -> String? {
        try await database.run("INSERT INTO accounts VALUES ($1, 0) ON CONFLICT (id) DO NOTHING", account)
        let update = "UPDATE accounts SET balance = balance + $2 WHERE id = $1 RETURNING balance"
        return try await database.run(update, account, String(amount)).first
    }
}

extension Connection {
    /// The name in a profile; nil if there is none.
    public func name(ofProfile id: String) async throws -> String? {
        try await run("SELECT name FROM profiles WHERE id = $1", id).first
    }

    /// Whether a request has had its effect in this database, or gets it within a number of milliseconds.
    public func hasRequest(_ id: String, within milliseconds: Int = 0) async throws -> Bool {
        let (end, encoded) = (ContinuousClock.now + .milliseconds(milliseconds), Data(id.utf8).base64EncodedString())
        while try await run("SELECT 'x' FROM holdfast_requests WHERE id_base64 = $1", encoded).isEmpty {
            guard ContinuousClock.now < end else { return false }
            try await Task.sleep(for: .milliseconds(2))
        }
        return true
    }
}
