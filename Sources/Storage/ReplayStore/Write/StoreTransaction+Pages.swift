private import LMDB
internal import Pages
internal import RegionFailover
import ReplayFormat

// When LMDB removes a value, it frees the pages that the leaf names for it. If a bit of the leaf is wrong, they can be
// the pages of another block, and the next commit would overwrite that block.

extension StoreTransaction {
    /// Throws if two values in the data file have the same pages.
    ///
    /// Call it before you remove a value that does not match its key. It reads every leaf, but only once while the
    /// store is open.
    ///
    /// - Throws: `damaged`; the whole transaction is then dropped.
    func verifyPages() throws(HoldfastError) {
        guard !core.arePagesVerified else { return }
        do throws(HoldfastError) {
            try DataFile.verify(core.space.place.directory + DataFile.name, .trees)
        } catch {
            throw failed(error)
        }
        core.arePagesVerified = true
    }

    /// Whether the transaction can continue after `error`.
    ///
    /// It can if nothing failed but the removal of a value, which was refused because LMDB would have freed pages of
    /// other values.
    func isRefusal(_ error: HoldfastError) -> Bool {
        guard error.code == .damaged, core.failure == error else { return false }
        core.failure = nil
        return true
    }

    /// Removes every pair of a table, in time that grows with its pages.
    ///
    /// The table itself stays: if it were deleted, LMDB would close the handle that readers may be using.
    mutating func empty(_ table: Table) throws(HoldfastError) {
        guard core.rows.has(table) else { return }
        let hasLargeValues: Bool
        do throws(LMDBError) {
            hasLargeValues = try core.stored.hasLargeValues(table)
            // A checkpoint that must fail would block the other regions too.
            if hasLargeValues { try core.stored.verifyPairs(of: table) }
        } catch {
            throw failed(error)
        }
        if hasLargeValues, try !isEachOwn(table) { try verifyPages() }
        core.change(RowChange(.clear, table))
    }

    /// Whether each value of a table matches its key, as far as the first page of the value shows.
    private func isEachOwn(_ table: Table) throws(HoldfastError) -> Bool {
        var isEach = true
        try scan(table) { (key, value) throws(HoldfastError) in
            switch table {
            case .queue(let queue): isEach = BlockHeader.claims(value, queue: queue, key: key)
            default: isEach = (try? Row.open(value, key: key, in: table)) != nil
            }
            return isEach
        }
        return isEach
    }
}
