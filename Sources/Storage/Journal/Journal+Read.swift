private import Glibc
private import HoldfastPlatform

extension Journal {
    /// Passes each record after `number` to `body` in order, and returns whether the journal's end is clean, torn or
    /// damaged.
    ///
    /// This changes nothing. It works on the files of a journal after a crash or a clean close, and of one that another
    /// process is writing. `body` gets each record exactly as it was written. After a crash, a record may be only in
    /// the page cache, so sync everything that is written from it.
    ///
    /// - Parameters:
    ///   - directory: The directory with the files.
    ///   - id: The journal's identity, as it was stored elsewhere.
    ///   - number: The last record that is not needed; at least the last number passed to ``free(through:)``.
    ///   - besideWriter: Whether a process may be writing. An incomplete last record then does not count as damage.
    ///     Records can also be freed during the call: check afterwards whether `number` is still current, and start
    ///     again if it is not.
    ///   - body: Gets each record's number, mark and content.
    /// - Returns: How the journal ended.
    /// - Throws: ``JournalError`` for files that are missing, wrong or unreadable, before the first call of `body`; and
    ///   errors of `body`.
    package static func read(
        in directory: String,
        id: JournalID,
        after number: UInt64,
        besideWriter: Bool,
        _ body: (_ number: UInt64, _ mark: UInt32, _ content: [UInt8]) throws -> Void
    ) throws -> JournalEnd {
        var scan = try completeScan(of: directory, id: id)
        var last = number
        var recheckedAfter: UInt64?
        while true {
            let next = last &+ 1
            if let trace = scan.records[next], trace.isComplete, let content = scan.readContent(next, trace) {
                try body(next, trace.sector.mark, content)
                last = next
            } else if besideWriter, recheckedAfter != last, scan.records.keys.contains(where: { $0 > last }) {
                // The scan is not atomic: it may have missed a record that was being written and found the next one.
                // Rescan once.
                scan = try completeScan(of: directory, id: id)
                recheckedAfter = last
            } else {
                return classifyEnd(scan, after: last, neededAfter: number, besideWriter: besideWriter)
            }
        }
    }

    /// Scans the files, and throws if a part of them cannot be read.
    private static func completeScan(of directory: String, id: JournalID) throws(JournalError) -> JournalScan {
        let scan = JournalScan(directory, id: id)
        if let fault = scan.faults.first { throw fault }
        return scan
    }

    /// Classifies the end of the journal as clean, torn, damaged or gone, given that the record after `last` is missing
    /// or incomplete.
    private static func classifyEnd(
        _ scan: JournalScan,
        after last: UInt64,
        neededAfter number: UInt64,
        besideWriter: Bool
    ) -> JournalEnd {
        let next = last &+ 1
        guard let newest = scan.records.keys.max(), newest > last else {
            guard let damage = scan.damageAtEnd(after: last, neededAfter: number) else { return .clean }
            return besideWriter ? .torn(next) : .damaged(damage)
        }
        if newest == next, let trace = scan.records[next], !trace.isComplete {
            if besideWriter || scan.hasOlderSector(next, trace) { return .torn(next) }
        }
        return besideWriter ? .gone(next) : .damaged(scan.damage(after: last))
    }

    /// Reads whatever is still intact in a damaged journal, for recovery.
    ///
    /// - Parameters:
    ///   - directory: The directory with the files.
    ///   - id: The journal's identity.
    ///   - number: A record that is known to be checkpointed, like all before it; nil if none is.
    ///   - isCheckpointed: Whether the record with this mark and content is known to be checkpointed too.
    /// - Returns: Every undamaged record, and all damage that can affect those after the last checkpointed one.
    package static func salvage(
        in directory: String,
        id: JournalID,
        after number: UInt64?,
        isCheckpointed: (_ mark: UInt32, _ content: [UInt8]) -> Bool
    ) -> JournalSalvage {
        let scan = JournalScan(directory, id: id)
        var remains = JournalSalvage(losses: scan.faults.map { .file($0) })
        var checkpoint = number
        var intact: [(number: UInt64, content: [UInt8])] = []
        for (number, trace) in scan.records.sorted(by: { $0.key < $1.key }) where trace.isComplete {
            guard let content = scan.readContent(number, trace) else { continue }
            intact.append((number, content))
            if isCheckpointed(trace.sector.mark, content) { checkpoint = max(checkpoint ?? 0, number) }
        }
        guard let start = checkpoint ?? scan.records.keys.min().map({ $0 - 1 }) else { return remains }
        remains.checkpointed = intact.filter { $0.number <= start }
        remains.records = intact.filter { $0.number > start }
        var last = start
        for (number, _) in remains.records {
            if number > last + 1 { remains.losses.append(.record(scan.damage(after: last))) }
            last = number
        }
        // Check the end for damage only if no loss is listed yet, since a listed loss may itself be the journal's end.
        if remains.losses.isEmpty,
            case .damaged(let damage) = classifyEnd(scan, after: last, neededAfter: start, besideWriter: false)
        {
            remains.losses.append(.record(damage))
        }
        return remains
    }

    /// The identity in the header of each journal file in a directory; nil for a header that cannot be read.
    package static func identities(in directory: String) -> [JournalID?] {
        fileIndices(in: directory).map { index in
            let path = JournalDirectory.path(index, in: directory)
            guard let file = try? File(regular: path, O_RDONLY | O_NOFOLLOW),
                let sector = try? file.read(atMost: Sector.size, at: 0)
            else { return nil }
            return FileHeader(sector.span, file: index)?.id
        }
    }
}
