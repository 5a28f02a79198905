import Glibc
import Holdfast

/// `receive LEDGER` is a receiver that keeps a log of the applied writes in its store.
///
/// It reads one write from each line of standard input, as `ORIGIN INCARNATION SEQUENCE`. A line `.` applies them as a
/// batch. After each batch it prints `A` and the number of new writes.
///
/// `receive --lines LEDGER` receives one batch for `holdfast replay --exec`, and exits with 75 while another
/// process has the store open.
enum LedgerReceiver {
    static func run(_ arguments: [String]) async throws {
        guard let path = arguments.last else { return usage() }
        if arguments.contains("--lines") { try notePID(path + ".pid") }
        let ledger: AppliedLedger
        do throws(HoldfastError) {
            ledger = try await openOrCreate(path)
        } catch {
            // The previous receiver may still be running, although no sender waits for it.
            guard error.code == .inUse else { throw error }
            exit(75)
        }
        if arguments.contains("--lines") {
            try await receiveLines(ledger)
            await ledger.close()
            return
        }
        print("R")
        fflush(nil)
        var batch: [OutstandingWrite] = []
        while let line = readLine() {
            guard line == "." else {
                batch.append(try parse(line))
                continue
            }
            let applied = try await ledger.apply(batch, epoch: 1) { (new, state) throws(HoldfastError) in
                var count = try state.value(for: "count").flatMap { UInt64($0) } ?? 0
                for write in new {
                    count += 1
                    let text = String(count)
                    let key = "log/" + String(repeating: "0", count: 20 - text.count) + text
                    try state.set("\(write.origin) \(write.incarnation) \(write.sequence)", for: key)
                }
                if !new.isEmpty { try state.set(String(count), for: "count") }
                return new.count
            }
            batch = []
            print("A \(applied)")
            fflush(nil)
        }
        await ledger.close()
    }

    private static func openOrCreate(_ path: String) async throws(HoldfastError) -> AppliedLedger {
        do throws(HoldfastError) {
            return try await AppliedLedger.open(at: path)
        } catch {
            guard error.code == .notFound else { throw error }
            return try await AppliedLedger.create(at: path)
        }
    }

    private static func parse(_ line: String) throws -> OutstandingWrite {
        let words = line.split(separator: " ")
        guard words.count == 3, let incarnation = UInt64(words[1]), let sequence = UInt64(words[2]) else {
            throw HoldfastError(code: .invalidConfiguration, message: "'\(line)' is no write.")
        }
        return OutstandingWrite(
            origin: try RegionID(String(words[0])),
            incarnation: incarnation,
            sequence: sequence,
            key: "key",
            value: "value"
        )
    }
}
