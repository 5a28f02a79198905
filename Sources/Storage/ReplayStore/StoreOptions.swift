private import HoldfastJournal
private import HoldfastLMDB
private import HoldfastPlatform
public import Logging

/// The options for opening a store.
///
/// A process can open more than 1,000 stores, for example one per tenant. The stores then compete for two system
/// resources.
///
/// **Address space.** ``mapSizeBytes`` explains how the stores' memory maps share it. When a store has filled its map,
/// appends throw `full`. Reopen the store to get a larger map, or set that option to the size that each store needs.
///
/// **File descriptors.** A store uses at least 11, and a few more for its journal, so the usual limit of 1,024 is
/// enough for fewer than 90 stores. Raise it with `ulimit -n`, or with `LimitNOFILE=` under systemd.
public struct StoreOptions: Sendable {
    /// The zstd compression level for blocks, from 1 to 9, or 0 for no compression; 1 by default.
    ///
    /// Higher levels take more CPU time and save only a few per cent of space.
    public var compressionLevel: Int
    /// The disk space that is reserved so that acknowledgements still succeed on a full disk, in bytes.
    ///
    /// The default is 1 MiB, and the minimum is 64 KiB.
    public var acknowledgeReserveBytes: Int
    /// The largest size of the store's memory map, in bytes; 4 TiB by default.
    ///
    /// The map only reserves address space and uses neither memory nor disk space, but the store cannot grow beyond it
    /// while it is open.
    ///
    /// The stores of a process share its address space, and leave a quarter of it to the heap. With the default, the
    /// first four open stores get 4 TiB each. Later ones get less, but each of the first thousand gets at least 28 GiB.
    /// A store also gets at least twice the size of its file, if there is room. A value other than the default is
    /// granted in full if it is at most half of the available address space.
    public var mapSizeBytes: Int
    /// The store's logger.
    ///
    /// Normal events are logged at info or below, problems above that. Keys and values are never logged.
    public var logger: Logger
    /// Whether a controller accepts commands on `control.sock` in the store's directory; true by default.
    ///
    /// The command-line tool and clients in other languages use this socket while the store is open. Only users with
    /// write permission on `data.mdb` can connect.
    public var listens = true
    /// Labels that are added to each metric of this store, such as `["shard": "7"]`; none by default.
    ///
    /// Without them, several stores or plugs in one process overwrite each other's gauges. Use the same names for all
    /// stores. Opening throws `invalidConfiguration` for a name that Prometheus would reject, and for `region`, `state`,
    /// `reason` and `le`.
    public var metricLabels: [String: String] {
        get { metrics.labels }
        set { metrics.labels = newValue }
    }
    package var metrics = MetricScope()
    /// Whether the controller runs inside the regions' service, unlike that of a node or of the tool.
    ///
    /// Only then are its own ticks heartbeats of the local region, and is every response of a region a heartbeat.
    package var isPartOfService = true
    /// The number of small transactions that are committed directly to the data file before a journal is created.
    package var transactionsBeforeJournal = Self.journal.transactions
    /// The size of each journal file in bytes; a checkpoint starts when a file is full.
    package var journalFileBytes = Self.journal.fileBytes

    /// When the open store compacts itself.
    package var compaction = CompactionTrigger.standard

    /// The defaults of `transactionsBeforeJournal` and `journalFileBytes`.
    ///
    /// Tests override them with the environment variable `HOLDFAST_JOURNAL=transactions:bytes`, which their child
    /// processes inherit.
    private static let journal: (transactions: Int, fileBytes: Int) = {
        let numbers = System.variable("HOLDFAST_JOURNAL")?.split(separator: ":").compactMap { Int($0) } ?? []
        return numbers.count == 2 ? (numbers[0], numbers[1]) : (8, Journal.Limits().fileSizeBytes)
    }()

    /// The default options, logging to `holdfast`.
    public static var standard: Self { Self() }

    /// Creates options.
    public init(
        compressionLevel: Int = 1,
        acknowledgeReserveBytes: Int = 1 << 20,
        mapSizeBytes: Int = StoreLimits.mapSizeBytes,
        logger: Logger = Logger(label: "holdfast")
    ) {
        self.compressionLevel = min(max(compressionLevel, 0), 9)
        self.acknowledgeReserveBytes = acknowledgeReserveBytes
        self.mapSizeBytes = mapSizeBytes
        self.logger = logger
    }
}

/// The limits of calls, transactions and stores.
public enum StoreLimits {
    /// The maximum number of writes in one append: 65,536.
    public static let callEntriesMax = 65_536
    /// The maximum uncompressed size of the keys, values and clocks in one append: 64 MiB.
    public static let callBytesMax = 64 << 20
    /// The maximum uncompressed size of one append multiplied by the number of its regions: 256 MiB.
    public static let fanOutBytesMax = 256 << 20
    /// The maximum number of writes in one group commit, unless a single call has more: 65,536.
    ///
    /// Calls that do not fit wait for the next transaction, in order.
    public static let transactionEntriesMax = 65_536
    /// The maximum uncompressed size of one group commit, unless a single call is larger: 64 MiB.
    public static let transactionBytesMax = 64 << 20
    /// The maximum number of sequence ranges that a queue keeps per origin for deduplication: 65,536.
    public static let seenRangesMax = 65_536
    /// The maximum number of incarnations that a queue keeps per origin for deduplication: 16.
    public static let seenIncarnationsMax = 16
    /// The maximum number of concurrent read transactions, including those of other processes: 126.
    public static let readersMax = 126
    /// The size of LMDB's reader table: one slot for each reader, and one for the writing process.
    package static let readerPlaces = readersMax + 1
    /// The address space, in bytes, that a store requests for its memory map by default: 4 TiB.
    public static let mapSizeBytes = AddressSpace.defaultMapBytes
    /// The maximum number of LMDB databases that can be open at once: three for each of 256 regions, plus spares for
    /// regions that are added and removed.
    package static let databasesMax = 2048
}

extension StoreLimits {
    /// Throws `tooLarge` if an append has more than `callEntriesMax` writes.
    ///
    /// `isAll`: Whether `count` is the append's exact number of writes, rather than a lower bound; it affects only the
    /// message.
    package static func checkCall(_ count: Int, isAll: Bool = true) throws(HoldfastError) {
        guard count > callEntriesMax else { return }
        throw .tooLarge(
            "A call holds at most \(callEntriesMax) writes; this one has \(count)\(isAll ? "" : " or more"). Split it.",
            index: nil,
            limit: "callEntriesMax"
        )
    }

    /// Throws `tooLarge` if an append has more than `callBytesMax` bytes; `isAll` is as for the number of writes.
    package static func checkCall(bytes: Int, isAll: Bool = true) throws(HoldfastError) {
        guard bytes > callBytesMax else { return }
        throw .tooLarge(
            "A call holds at most \(callBytesMax) bytes; this one has \(bytes)\(isAll ? "" : " or more"). Split it.",
            index: nil,
            limit: "callBytesMax"
        )
    }
}
