import GRDB

/// The business logic: an order, and its table.
struct Order: Codable, FetchableRecord, PersistableRecord {
    static let databaseTableName = "orders"
    // The table has no key, so that the test would see an order that is there twice.
    static let schema = "CREATE TABLE IF NOT EXISTS orders (item TEXT NOT NULL, count INTEGER NOT NULL)"

    var item: String
    var count: Int
}
