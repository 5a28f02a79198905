/// The operation that is measured.
enum Job: Sendable {
    /// Appends batches of this size, each durable before the next.
    case append(batch: Int)
    /// Appends from this number of callers, each with one write under way.
    case callers(Int)
    /// Appends from this number of Swift tasks, each with one write under way, also with the peers.
    case tasks(Int, Processors)
    /// Reads all entries in order, without removing them.
    case drain
    /// Reads all entries in batches of 256, and acknowledges each batch durably before the next.
    case replay
    /// Acknowledges all entries in batches of this size, without reading them.
    case acknowledge(batch: Int)
    /// Applies replicated commands one after the other, each of which appends this number of entries.
    case apply(batch: Int)
    /// Writes the snapshot of a replica whose commands have each appended this number of entries.
    case snapshot(batch: Int)
    /// Delivers all entries to a closure with `ReplayService`.
    case service
    /// Appends batches of new writes for two regions, from this number of tasks.
    case fanOut(tasks: Int, batch: Int)
    /// Appends 256 entries, then reads and acknowledges the 256 oldest, and so on, like a reader that is far behind.
    case churn
    /// Returns unused space to the disk, after nine tenths of the entries were acknowledged.
    case compact
    /// Measures the disk space of the closed store, after appends or after other work.
    case disk(after: String?)
    /// Opens the store after a clean close, and reads the first 256 entries.
    case open
}

/// One kind of work, which every contestant does with the same data.
struct Work: Sendable {
    var job: Job
    var kind: ValueKind
    var valueSize: Int
    /// The number of entries in one turn.
    var entries: Int
    /// The number of pending entries before and after each turn; with 0, appended entries stay.
    var pending = 0
    /// This work has so many times the usual number of rounds, because the disk's speed affects it most.
    var repeats = 1
    /// How many short turns a contestant has in one round, so that all have the disk in the same seconds.
    var turns = 1

    /// The number of entries in a block, and in each batch that is read and acknowledged.
    static let group = 256

    /// Its name, for `--only`.
    var name: String {
        let suffix = "\(valueSize)-\(kind.rawValue)"
        return switch job {
        case .append where pending > 0: "append-deep-\(pending)-\(suffix)"
        case .replay where pending > 0: "replay-deep-\(pending)-\(suffix)"
        case .append(let batch): "append-\(batch)-\(suffix)"
        case .callers(let count): "callers-\(count)-\(suffix)"
        case .tasks(let count, let processors): "tasks-\(count)-\(processors.name)\(suffix)"
        case .drain: "drain-\(suffix)"
        case .replay: "replay-\(suffix)"
        case .acknowledge(let batch): "acknowledge-\(batch)-\(suffix)"
        case .apply(let batch): "apply-\(batch)-\(suffix)"
        case .snapshot(let batch): "snapshot-\(batch)-\(suffix)"
        case .service: "service-\(suffix)"
        case .fanOut(let tasks, let batch): "fan-out-\(tasks)x\(batch)-\(suffix)"
        case .churn: "churn-\(pending)-\(suffix)"
        case .compact: "compact-\(suffix)"
        case .disk(let after?): "disk-after-\(after)-\(suffix)"
        case .disk: "disk-\(suffix)"
        case .open: "open-\(pending)-pending-\(suffix)"
        }
    }

    /// Its description, as text for the user.
    var title: String {
        let values = (pending > 0 ? "\(pending) pending, " : "") + "values of \(valueSize) B, \(kind.rawValue)"
        return switch job {
        case .append(1): "one caller, one durable write at a time, \(values)"
        case .append(let batch): "append, \(batch) a durable batch, \(values)"
        case .callers(let count): "\(count) callers with one durable write each, peers as one C loop, \(values)"
        case .tasks(let count, let processors):
            "\(count) Swift tasks with one durable write each\(processors.title), \(values)"
        case .drain: "drain in order, every byte hashed, \(values)"
        case .replay: "drain and acknowledge \(Self.group) at a time, durable each, \(values)"
        case .acknowledge(let batch): "acknowledge \(batch) at a time, durable each, by processor time, \(values)"
        case .apply(let batch): "apply replicated commands of \(batch) writes, by processor time, \(values)"
        case .snapshot(let batch): "snapshot of a replica after commands of \(batch) writes, \(values)"
        case .service: "deliver to a closure with ReplayService, \(values)"
        case .fanOut(let tasks, let batch): "\(tasks) tasks append \(batch) new writes for two regions, \(values)"
        case .churn: "append \(Self.group), then read and acknowledge the \(Self.group) oldest, and again, \(values)"
        case .compact: "compact after nine tenths were acknowledged, \(values)"
        case .disk(let after?): "bytes on disk after \(after), \(values)"
        case .disk: "bytes on disk, groups of \(Self.group), \(values)"
        case .open: "open and first \(Self.group), \(values)"
        }
    }

    /// The unit of its figures.
    var unit: String {
        switch job {
        case .append, .callers, .tasks, .drain, .replay, .churn, .snapshot, .service, .fanOut: "entries/s"
        case .acknowledge, .apply: "entries/CPU s"
        case .compact: "ms"
        case .disk: "B/payload B"
        case .open: "opens/s"
        }
    }

    /// The number of batches in one turn.
    var batches: Int {
        switch job {
        case .append(let batch), .acknowledge(let batch), .apply(let batch): entries / batch
        case .fanOut(let tasks, let batch): entries / (tasks * batch)
        case .replay, .churn, .service: entries / Self.group
        case .callers, .tasks, .drain, .compact, .disk, .open, .snapshot: 1
        }
    }

    var higherIsBetter: Bool {
        switch job {
        case .compact, .disk: false
        default: true
        }
    }

    /// The measurement of the disk space after this work; nil if it is of no interest.
    var disk: Work? {
        var work = self
        switch job {
        case .churn: work.job = .disk(after: "churn")
        case .compact: work.job = .disk(after: "compact")
        default: return nil
        }
        return work
    }

    /// Whether a contestant takes part.
    func includes(_ name: String) -> Bool {
        let isVariant = ["lmdb-rows", "grdb"].contains(name) || name.hasSuffix("-plain")
        return switch job {
        // The variants of a store only do batches of JSON, which is enough to compare them.
        case .callers where isVariant, .tasks where isVariant: false
        // Its server is another process, which would have a processor of its own.
        case .tasks(_, .one) where name == "redis": false
        case _ where isVariant && kind != .json: false
        // This shows how the cost grows with the number of pending entries, for Holdfast alone.
        case .append where pending > 0, .replay where pending > 0: name.hasPrefix("holdfast")
        case .snapshot, .service, .fanOut: name.hasPrefix("holdfast")
        case .compact: !PeerKind.all.contains { $0.name == name && !$0.canCompact }
        // The raw file has zeros in advance, so its size says nothing.
        case .disk: name != "raw-file"
        // Filling the others takes minutes.
        case .open where pending > 1_000_000:
            name.hasPrefix("holdfast") || name == "lmdb-blocks" || name == "sqlite"
        // Both read their complete file when they open, and Redis keeps it in memory.
        case .open: name != "raw-file" && name != "redis"
        default: true
        }
    }

    // MARK: The lists

    /// The short list: about a minute.
    static let smoke: [Work] = [
        Work(job: .append(batch: 1), kind: .json, valueSize: 128, entries: 100),
        Work(job: .append(batch: 16), kind: .json, valueSize: 128, entries: 16 * 60),
        Work(job: .append(batch: 256), kind: .json, valueSize: 128, entries: 256 * 40),
        Work(job: .append(batch: 4096), kind: .json, valueSize: 128, entries: 4096 * 5),
        Work(job: .append(batch: 256), kind: .json, valueSize: 1024, entries: 256 * 20),
        Work(job: .callers(64), kind: .json, valueSize: 128, entries: 64 * 60),
        Work(job: .drain, kind: .json, valueSize: 128, entries: 20_480),
        Work(job: .replay, kind: .json, valueSize: 128, entries: 256 * 20),
        Work(job: .acknowledge(batch: 256), kind: .json, valueSize: 128, entries: 256 * 20),
        Work(job: .acknowledge(batch: 4096), kind: .json, valueSize: 128, entries: 4096 * 5),
        Work(job: .disk(after: nil), kind: .json, valueSize: 128, entries: 256 * 400),
        Work(job: .open, kind: .json, valueSize: 128, entries: 256, pending: 100_000),
    ]

    /// Measures the cost of an entry while this number of entries is pending.
    private static func deep(_ pending: Int, valueSize: Int) -> [Work] {
        [.append(batch: group), .replay].map { job in
            Work(job: job, kind: .json, valueSize: valueSize, entries: group * 200, pending: pending)
        }
    }

    /// Work that takes many minutes to fill its store: it runs only if `--only` has its complete name.
    static let long = deep(100_000, valueSize: 16) + deep(100_000_000, valueSize: 16)

    /// The work whose resources are counted instead of its time.
    static let counted: [Work] = [
        Work(job: .append(batch: 1), kind: .json, valueSize: 128, entries: 50),
        Work(job: .append(batch: 256), kind: .json, valueSize: 128, entries: 256 * 20),
        Work(job: .append(batch: 4096), kind: .json, valueSize: 128, entries: 4096 * 3),
        Work(job: .drain, kind: .json, valueSize: 128, entries: 256 * 20),
        Work(job: .acknowledge(batch: 256), kind: .json, valueSize: 128, entries: 256 * 20),
        // Batches that end inside blocks.
        Work(job: .acknowledge(batch: 200), kind: .json, valueSize: 128, entries: 256 * 20),
        Work(job: .apply(batch: 256), kind: .json, valueSize: 128, entries: 256 * 20),
        // Blocks that are small enough to be merged, but too large to be worth it.
        Work(job: .snapshot(batch: 100), kind: .json, valueSize: 128, entries: 100 * 100),
        Work(job: .service, kind: .json, valueSize: 128, entries: 256 * 20),
        // Appends that exceed a batch.
        Work(job: .service, kind: .json, valueSize: 16_384, entries: 256),
        Work(job: .fanOut(tasks: 1, batch: 1), kind: .json, valueSize: 128, entries: 50),
        Work(job: .fanOut(tasks: 64, batch: 1), kind: .json, valueSize: 128, entries: 64 * 20),
        Work(job: .fanOut(tasks: 1, batch: 256), kind: .json, valueSize: 128, entries: 256 * 20),
    ]

    /// The full list: a turn of a typical store takes about 0.2 s.
    static var full: [Work] {
        var works: [Work] = []
        for kind in ValueKind.allCases {
            // The other kinds show the effect of compression, for which one size is enough.
            for valueSize in kind == .json ? [128, 1024, 16_384] : [1024] {
                // A turn has at most 16 MiB or one batch, and Holdfast accepts batches of up to 64 MiB.
                for (wanted, commits) in [(1, 1000), (16, 300), (256, 120), (4096, 12)] {
                    let batch = min(wanted, (64 << 20) / (valueSize + Records.keySize))
                    let most = max(1, (16 << 20) / (batch * valueSize))
                    let entries = batch * min(commits, most)
                    var work = Work(job: .append(batch: batch), kind: kind, valueSize: valueSize, entries: entries)
                    if batch <= 16, valueSize == 128, kind == .json { (work.repeats, work.turns) = (4, 4) }
                    works.append(work)
                }
                let entries = min(102_400, (16 << 20) / valueSize)
                works.append(Work(job: .drain, kind: kind, valueSize: valueSize, entries: entries))
                works.append(Work(job: .replay, kind: kind, valueSize: valueSize, entries: min(entries, 256 * 100)))
                works.append(Work(job: .disk(after: nil), kind: kind, valueSize: valueSize, entries: entries))
            }
        }
        for callers in [1, 4, 16, 64, 256, 1024] {
            let calls = min(500, 12_800 / callers)
            works.append(Work(job: .callers(callers), kind: .json, valueSize: 128, entries: callers * calls))
        }
        for processors in [Processors.free, .one, .busy] {
            works.append(Work(job: .tasks(64, processors), kind: .json, valueSize: 128, entries: 64 * 200))
        }
        for (batch, calls) in [(256, 100), (4096, 20)] {
            works.append(Work(job: .acknowledge(batch: batch), kind: .json, valueSize: 128, entries: batch * calls))
        }
        works.append(Work(job: .churn, kind: .json, valueSize: 128, entries: 256 * 80, pending: 100_000))
        works.append(Work(job: .compact, kind: .json, valueSize: 128, entries: 256 * 896, pending: 256 * 100))
        for pending in [1_000_000, 10_000_000] {
            works.append(Work(job: .open, kind: .json, valueSize: 128, entries: group, pending: pending))
        }
        for pending in [100_000, 1_000_000, 10_000_000] { works += deep(pending, valueSize: 128) }
        return works
    }
}
