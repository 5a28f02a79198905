import HoldfastCore
import HoldfastStoreTools

extension StoreReader {
    /// The maximum number of dead letters that one transaction reads.
    private static let pageEntriesMax = 1024

    /// Calls `body` with each selected dead letter of a region, in the order of the positions, until it returns false.
    ///
    /// The transactions are short: none stays open while `body` prints.
    func eachDeadLetter(
        _ region: RegionID,
        _ selection: EntrySelection = EntrySelection(),
        _ body: (DeadLetter) throws -> Bool
    ) throws {
        var (next, done): (UInt64?, UInt64) = (selection.range(from: 0, through: .max)?.lowerBound, 0)
        while let position = next {
            let page = try deadLetters(region, from: position)
            for letter in page.letters where selection.matches(letter) {
                guard try body(letter) else { return }
            }
            done += UInt64(page.letters.count)
            StoreProgress.report(.read, done)
            next = page.next
        }
    }

    /// Reads one page of dead letters in one transaction, and returns it with the position of the next page.
    private func deadLetters(_ region: RegionID, from start: UInt64) throws(HoldfastError) -> (
        letters: [DeadLetter], next: UInt64?
    ) {
        try withSnapshot { (view) throws(HoldfastError) in
            var letters: [DeadLetter] = []
            var bytes = 0
            var next: UInt64?
            try view.deadLetters(of: region, from: start) { (letter) throws(HoldfastError) in
                guard letters.count < Self.pageEntriesMax, bytes < view.readBytes else {
                    next = letter.position
                    return false
                }
                bytes += letter.write.rawBytes
                letters.append(letter)
                return true
            }
            return (letters, next)
        }
    }
}
