// Unsafe, because the peers are C. Records are passed as the bytes of an array, for the length of one call. A peer's
// pointer is made in `init`, freed in `deinit`, and never leaves this file.

private import CPeers
import Dispatch

/// The error of a peer.
struct PeerError: Error, CustomStringConvertible {
    let description: String
}

/// A store that Holdfast is measured against.
struct PeerKind: Sendable {
    /// Its name, as in `sqlite`.
    let name: String
    /// Whether it can return unused space to the disk.
    let canCompact: Bool
    fileprivate let index: Int

    /// Every peer that was built in.
    static var all: [PeerKind] {
        var kinds: [PeerKind] = []
        while let kind = unsafe peer_kind_at(kinds.count) {
            let name = unsafe String(cString: kind.pointee.name)
            kinds.append(PeerKind(name: name, canCompact: unsafe kind.pointee.compact != nil, index: kinds.count))
        }
        return kinds
    }

    /// The versions of the libraries in use.
    static var versions: String {
        unsafe withUnsafeTemporaryAllocation(of: CChar.self, capacity: 512) { text in
            guard let start = text.baseAddress else { return "" }
            unsafe peer_versions(start, 512)
            return unsafe String(cString: start)
        }
    }

    fileprivate var pointer: UnsafePointer<peer_kind> {
        guard let kind = unsafe peer_kind_at(index) else { preconditionFailure("there is no peer \(index)") }
        return unsafe kind
    }
}

/// A checksum of records: their number, and hashes over all of them.
struct RecordSum: Sendable, Equatable {
    fileprivate var value = peer_sum()

    /// The number of records.
    var count: Int { Int(value.count) }
    /// The last position.
    var last: UInt64 { value.last }
    /// A hash that does not depend on the order of the records.
    var set: UInt64 { value.set }

    static func == (a: Self, b: Self) -> Bool {
        a.value.count == b.value.count && a.value.last == b.value.last && a.value.hash == b.value.hash
    }

    /// Adds one record.
    mutating func add(_ position: UInt64, key: Span<UInt8>, value bytes: Span<UInt8>) {
        unsafe key.withUnsafeBufferPointer { key in
            unsafe bytes.withUnsafeBufferPointer { bytes in
                unsafe peer_sum_add(&value, position, key.baseAddress, key.count, bytes.baseAddress, bytes.count)
            }
        }
    }

    /// Adds a range of `records`, of which the first has the position `first`.
    mutating func add(_ records: Records, _ range: Range<Int>, first: UInt64) {
        unsafe withBatch(records, range, first: first) { unsafe peer_sum_batch(&value, $0) }
    }
}

/// An open peer.
@safe final class Peer: Sendable {
    private let kind: PeerKind
    /// The peer's address; the standard library's pointers are not `Sendable`.
    private let address: UInt

    private var pointer: UnsafeMutablePointer<peer> {
        guard let pointer = unsafe UnsafeMutablePointer<peer>(bitPattern: address) else {
            preconditionFailure("a peer has an address")
        }
        return unsafe pointer
    }

    /// Creates or opens a store in an existing directory.
    ///
    /// - Throws: ``PeerError``.
    init(_ kind: PeerKind, at directory: String) throws(PeerError) {
        var made: UnsafeMutablePointer<peer>?
        let status = unsafe kind.pointer.pointee.open(directory, kind.pointer.pointee.compresses, &made)
        guard let pointer = unsafe made else { throw PeerError(description: "\(kind.name): no memory") }
        self.kind = kind
        self.address = UInt(bitPattern: pointer)
        // From here on `deinit` closes it.
        try check(status)
    }

    deinit { unsafe kind.pointer.pointee.close(pointer) }

    private func check(_ status: CInt) throws(PeerError) {
        guard status != 0 else { return }
        let text = unsafe withUnsafeBytes(of: pointer.pointee.error) { bytes in
            unsafe String(decoding: bytes.prefix { $0 != 0 }, as: UTF8.self)
        }
        throw PeerError(description: "\(kind.name): \(text)")
    }

    /// Appends records durably.
    func append(_ records: Records, _ range: Range<Int>, first: UInt64) throws(PeerError) {
        try check(unsafe withBatch(records, range, first: first) { unsafe kind.pointer.pointee.append(pointer, $0) })
    }

    /// Appends records durably for a number of callers, each with one write under way.
    func append(_ records: Records, _ range: Range<Int>, first: UInt64, callers: Int) throws(PeerError) {
        let status = unsafe withBatch(records, range, first: first) { batch in
            unsafe peer_loop(kind.pointer, pointer, batch, UInt32(callers))
        }
        try check(status)
    }

    /// Reads from the first record that is not acknowledged.
    func read(max: Int, into sum: inout RecordSum) throws(PeerError) {
        try check(unsafe kind.pointer.pointee.read(pointer, UInt64(max), &sum.value))
    }

    /// Removes every record up to a position, durably.
    func acknowledge(through position: UInt64) throws(PeerError) {
        try check(unsafe kind.pointer.pointee.acknowledge(pointer, position))
    }

    /// Returns unused space to the disk; the peer must be closed afterwards.
    func compact() throws(PeerError) {
        guard let compact = unsafe kind.pointer.pointee.compact else { return }
        try check(unsafe compact(pointer))
    }
}

/// The tables of a ``PeerOutbox``.
@safe final class OutboxStore: Sendable {
    enum Kind: String, CaseIterable { case sqlite, rocksdb }

    private let kind: Kind
    private let records: Records
    private let functions: outbox_kind
    private nonisolated(unsafe) let store: UnsafeMutableRawPointer

    /// Creates the store in an existing directory.
    init(_ kind: Kind, regions: Int, _ records: Records, at directory: String) throws(PeerError) {
        precondition(regions <= OUTBOX_REGIONS_MAX)
        let functions = kind == .sqlite ? outbox_sqlite() : outbox_rocksdb()
        var created: UnsafeMutableRawPointer?
        let error = unsafe functions.open(directory, UInt32(regions), &created)
        guard let created = unsafe created else { throw PeerError(description: "\(kind): no memory") }
        (self.kind, self.records) = (kind, records)
        unsafe (self.functions, store) = (functions, created)
        try unsafe check(error)
    }

    deinit { unsafe functions.close(store) }

    private func check(_ error: UnsafePointer<CChar>?) throws(PeerError) {
        if let error = unsafe error { throw PeerError(description: "\(kind): \(unsafe String(cString: error))") }
    }

    /// Queues these positions for every region, and deletes those that each has received.
    func commit(after from: UInt64, through: UInt64, delivered: [UInt64]) throws(PeerError) {
        let error = unsafe withBatch(records, 0..<records.count, first: 0) {
            unsafe functions.commit(store, $0, from, through, delivered)
        }
        try unsafe check(error)
    }

    /// Reads the records that follow those in `sum`.
    func read(_ region: Int, count: UInt64, into sum: inout RecordSum) throws(PeerError) {
        try unsafe check(functions.read(store, UInt32(region), count, &sum.value))
    }
}

/// Figures that the system has about this process and its files.
enum System {
    /// The processor time of all threads of this process, of its ended children and of a peer's server.
    static var cpuNanoseconds: UInt64 { peer_cpu_nanoseconds() }

    /// Writes the cached data of a directory's file system to the disk; an error does no harm.
    static func sync(_ directory: String) { unsafe peer_sync(directory) }

    /// Confines all threads of the process to one processor, or releases them; returns false if that fails.
    static func confineToOneProcessor(_ isConfined: Bool) -> Bool { peer_confine(isConfined) }

    /// The disk space of the files below a directory, in bytes; nil if it cannot be read.
    static func diskBytes(below directory: String) -> UInt64? {
        let bytes = unsafe peer_disk_bytes(directory)
        return bytes == .max ? nil : bytes
    }
}

/// Counts the resources that are taken after its creation.
struct Counting: Sendable {
    private let start: peer_counts

    /// Starts counting; nil unless `Tools/counts` runs the program.
    init?() {
        var start = peer_counts()
        guard unsafe peer_count(&start) else { return nil }
        self.start = start
    }

    /// The counts since the start.
    func end() -> Counts {
        var end = peer_counts()
        _ = unsafe peer_count(&end)
        return Counts(
            instructions: Double(end.instructions - start.instructions),
            allocations: Double(end.allocations - start.allocations),
            writes: Double(end.writes - start.writes),
            writtenBytes: Double(end.written_bytes - start.written_bytes),
            syncs: Double(end.syncs - start.syncs)
        )
    }
}

/// Calls `body` with a range of the records, in the form that C needs.
private func withBatch<Result>(
    _ records: Records,
    _ range: Range<Int>,
    first: UInt64,
    _ body: (UnsafePointer<peer_batch>) -> Result
) -> Result {
    precondition(range.upperBound < records.offsets.count, "there are no records \(range)")
    return unsafe records.bytes.withUnsafeBufferPointer { bytes in
        unsafe records.offsets.withUnsafeBufferPointer { offsets in
            guard let bytes = bytes.baseAddress, let offsets = offsets.baseAddress else {
                preconditionFailure("records have bytes")
            }
            let batch = unsafe peer_batch(
                bytes: bytes,
                offsets: offsets + range.lowerBound,
                count: UInt32(range.count),
                first: first
            )
            return unsafe withUnsafePointer(to: batch) { unsafe body($0) }
        }
    }
}

/// Runs one job at a time.
final class SerialTaskExecutor: TaskExecutor {
    private let queue = DispatchQueue(label: "holdfast.bench.tasks")

    func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        queue.async { unsafe job.runSynchronously(on: self.asUnownedTaskExecutor()) }
    }
}
