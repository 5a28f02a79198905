import Holdfast

extension StoreReader {
    /// The most dead letters that one transaction reads.
    private static let lookEntries = 1024

    /// Calls `body` with each selected dead letter of a region, in the order of the positions.
    ///
    /// The transactions are short: none stays open while `body` prints.
    func eachDeadLetter(_ region: RegionID, _ selection: DeadLetterSelection, _ body: (DeadLetter) throws -> Void)
        throws
    {
        var next: UInt64? = 0
        while let position = next {
            let look = try deadLetters(region, selection, from: position)
            for letter in look.letters { try body(letter) }
            next = look.next
        }
    }

    /// The selected dead letters that one transaction finds, and the position at which the next one must go on.
    func deadLetters(
        _ region: RegionID,
        _ selection: DeadLetterSelection,
        from start: UInt64
    ) throws(HoldfastError) -> (letters: [DeadLetter], next: UInt64?) {
        try look { (view) throws(HoldfastError) in
            var letters: [DeadLetter] = []
            var (seen, bytes) = (0, 0)
            var next: UInt64?
            try view.deadLetters(of: region, from: start) { (letter) throws(HoldfastError) in
                guard seen < Self.lookEntries, bytes < view.lookBytes else {
                    next = letter.position
                    return false
                }
                seen += 1
                bytes += letter.write.rawBytes
                if selection.matches(letter.position, letter.write) { letters.append(letter) }
                return true
            }
            return (letters, next)
        }
    }
}
