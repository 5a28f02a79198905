private import HoldfastLMDB
internal import HoldfastPages
internal import RegionFailover
import ReplayFormat

// When LMDB removes a large value, it frees the overflow pages that the leaf refers to. After a bit flip in the leaf,
// those may be the pages of another block, which the next commit would then overwrite.

extension StoreTransaction {
    /// Throws if two values in the data file claim the same overflow pages.
    ///
    /// Call it before you remove a value that does not match its key. It reads every leaf, but only once while the
    /// store is open.
    ///
    /// - Throws: `damaged`; the whole transaction is then dropped.
    func verifyPages() throws(HoldfastError) {
        guard !core.arePagesVerified else { return }
        do throws(HoldfastError) {
            try DataFile.verify(core.space.files.directory + DataFile.name, .trees)
        } catch {
            throw abort(with: error)
        }
        core.arePagesVerified = true
    }

    /// Returns whether the transaction can continue after `error`, and clears its failure if so.
    ///
    /// It can continue if the only failure was a removal that was refused because LMDB would have freed the pages of
    /// other values.
    func clearFailureIfRecoverable(_ error: HoldfastError) -> Bool {
        guard error.code == .damaged, core.running.failure == error else { return false }
        core.running.failure = nil
        return true
    }

    /// Removes every pair of a table, in time that grows with its pages.
    ///
    /// The table itself stays until the store is opened again: if it were deleted, LMDB would close the handle that
    /// readers may be using.
    mutating func clearTable(_ table: Table) throws(HoldfastError) {
        guard core.rows.has(table) else { return }
        let hasLargeValues: Bool
        do throws(LMDBError) {
            hasLargeValues = try core.checkpointedRows.hasLargeValues(table)
            // Verify the large values now. Otherwise damage would fail the checkpoint, and block all other regions too.
            if hasLargeValues { try core.checkpointedRows.verifyPairs(of: table) }
        } catch {
            throw abort(with: error)
        }
        if hasLargeValues, try !valuesMatchKeys(in: table) { try verifyPages() }
        core.apply(RowChange(.clear, table))
    }

    /// Whether each value in a table belongs to its key, judging by a block's header or a row's checksum.
    private func valuesMatchKeys(in table: Table) throws(HoldfastError) -> Bool {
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
