package import HoldfastPlatform

/// The identity of a journal, which distinguishes its files from those of earlier journals.
package struct JournalID: Sendable, Hashable {
    package let high: UInt64
    package let low: UInt64

    package init(high: UInt64, low: UInt64) {
        self.high = high
        self.low = low
    }

    /// A new random identity.
    package static func random() -> Self {
        var generator = SystemRandomNumberGenerator()
        return Self(high: generator.next(), low: generator.next())
    }
}

/// Why a journal could not be created, written or read.
package enum JournalError: Error, Sendable, Hashable {
    // MARK: Writing
    //
    // After every error except `failed`, nothing has been written and the record is still buffered for a retry.

    /// The record's content is longer than the maximum: shorten it, or store it elsewhere.
    case tooLong(contentSize: Int, contentSizeMax: Int)
    /// All files are in use: make a checkpoint, free its records, and write the record again.
    case full
    /// A write or a sync has failed, so it is unknown whether the record is on the disk.
    ///
    /// All later writes throw the same error. After a restart, read the journal to find out which records it has.
    case failed(SystemError)

    // MARK: Files

    /// The directory already has files of a journal, which may have records: read them, then remove them.
    case exists(path: String)
    /// A file that had records, or may have had some, is missing.
    case missing(path: String)
    /// The file belongs to another journal.
    case foreign(path: String, id: JournalID)
    /// The file does not have its original size.
    case wrongSize(path: String, size: Int, expected: Int)
    /// A newer version of this program has written the file.
    case newer(path: String, version: UInt32)
    /// The path has a symbolic link, a directory or something else instead of a regular file.
    case notAFile(path: String)
    /// The disk cannot read some bytes of a file.
    case unreadable(path: String, bytes: Range<Int>, SystemError)
    /// A system call failed; the journal's records are unchanged.
    case system(SystemError)
}

extension JournalError: CustomStringConvertible {
    package var description: String {
        switch self {
        case .tooLong(let size, let most): "a record of \(size) bytes is longer than \(most) bytes"
        case .full: "all files are in use"
        case .failed(let error): "a write has failed: \(error)"
        case .exists(let path): "the file '\(path)' already exists"
        case .missing(let path): "the file '\(path)' is missing"
        case .foreign(let path, _): "the file '\(path)' belongs to another journal"
        case .wrongSize(let path, let size, let expected):
            "the file '\(path)' has \(size) bytes instead of \(expected)"
        case .newer(let path, _): "a newer version has written the file '\(path)'"
        case .notAFile(let path): "'\(path)' is not a regular file"
        case .unreadable(let path, let bytes, let error):
            "bytes \(bytes.lowerBound) to \(bytes.upperBound - 1) of '\(path)' cannot be read: \(error)"
        case .system(let error): "\(error)"
        }
    }
}

/// Runs system calls for a function that throws a ``JournalError``.
func system<Value>(_ body: () throws(SystemError) -> Value) throws(JournalError) -> Value {
    do throws(SystemError) { return try body() } catch { throw .system(error) }
}

/// The state in which a reader found the end of the journal.
package enum JournalEnd: Sendable, Hashable {
    /// All records are complete.
    case clean
    /// The last record, which has this number, is a torn write and was never reported as durable.
    case torn(UInt64)
    /// A record that was, or may have been, reported as durable is damaged; later records were not read.
    case damaged(JournalDamage)
    /// The record with this number disappeared while a writer was active, because it was either freed or damaged.
    ///
    /// Read the checkpointed record number again and retry. If that number has not changed, the record is damaged.
    case gone(UInt64)
}

/// The first damage in a journal.
package struct JournalDamage: Sendable, Hashable {
    /// The number of the record.
    package var number: UInt64
    /// The file with the record, as far as it is known.
    package var path: String
    /// The record's byte offset in the file, as far as it is known; 0 if the file's header page is damaged.
    package var offset: Int
    /// The number of the first complete record after the damage; nil if there is none.
    ///
    /// To resume reading there, pass this number minus one as `after`.
    package var next: UInt64?
}

/// The readable remains of a damaged journal, as returned by ``Journal/salvage(in:id:after:isCheckpointed:)``.
package struct JournalSalvage: Sendable {
    /// The undamaged records up to the last checkpoint that have not been overwritten yet, in order.
    package var checkpointed: [(number: UInt64, content: [UInt8])] = []
    /// The undamaged records after the last checkpoint, in order.
    package var records: [(number: UInt64, content: [UInt8])] = []
    /// The files and records that cannot be read, which may include records that recovery needs.
    package var losses: [JournalLoss] = []
}

/// A part of a damaged journal that cannot be read.
package enum JournalLoss: Sendable, Hashable {
    /// A whole file, or a byte range within it, cannot be read.
    case file(JournalError)
    case record(JournalDamage)
}

extension JournalLoss: CustomStringConvertible {
    package var description: String {
        switch self {
        case .file(let error): return "\(error)"
        case .record(let damage):
            let last = damage.next.map { $0 - 1 } ?? damage.number
            let records =
                last > damage.number
                ? "records \(damage.number) to \(last) are damaged" : "record \(damage.number) is damaged"
            return "\(records), starting at byte \(damage.offset) of '\(damage.path)'"
        }
    }
}
