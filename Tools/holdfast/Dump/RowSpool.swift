import HoldfastBytes
import HoldfastCore
import HoldfastPlatform
import HoldfastStoreTools

/// A temporary copy of the rows of a dump, for a store with more dead letters than should be held in memory.
///
/// The rows are printed last, at the pace of the dump's consumer. By then, dead letters may have left the store.
struct RowSpool {
    private static let chunkBytes = 1 << 20
    /// How often a copy is attempted while dead letters are leaving the store.
    private static let attemptsMax = 3

    private let file: File
    /// The parts of the file, each with rows of one table, whose keys and values are preceded by their lengths.
    private var chunks: [(table: Table, bytes: Int)] = []

    /// Reads a dump's header and copies its rows, unless the header holds them all.
    ///
    /// If no temporary copy can be written, all rows are held in memory, so that the dump still succeeds.
    static func capture(_ reader: StoreReader) throws -> (header: DumpHeader, spool: RowSpool?) {
        // Unlike /tmp, this default is rarely in memory.
        let directory = System.variable("TMPDIR").flatMap { $0.isEmpty ? nil : $0 } ?? "/var/tmp"
        for _ in 0..<attemptsMax {
            let header = try reader.dumpHeader()
            guard header.hasUnreadRows else { return (header, nil) }
            do {
                return (header, try RowSpool(header, from: reader, in: directory))
            } catch let error as HoldfastError where error.code == .inUse {
                continue
            } catch let error as HoldfastError where error.code == .damaged {
                // The dump reads the rows from the store instead, and reports the damage when it gets there.
                return (header, nil)
            } catch {
                break
            }
        }
        return (try reader.dumpHeader(letterBytesMax: .max), nil)
    }

    private init(_ header: DumpHeader, from reader: StoreReader, in directory: String) throws {
        file = try File.temporary(in: directory)
        // The store may be on the same disk, so leave space for its writer.
        var room = try FileSystem.freeBytes(at: directory) / 2
        var chunk: [UInt8] = []
        try reader.forEachRow(of: header) { table, key, value in
            if table != chunks.last?.table || chunk.count >= Self.chunkBytes {
                room -= min(room, UInt64(chunk.count))
                guard room > 0 else { throw HoldfastError(code: .full, message: "'\(directory)' is nearly full.") }
                try file.write(chunk)
                chunk.removeAll(keepingCapacity: true)
                chunks.append((table, bytes: 0))
            }
            for field in [key, value] {
                chunk.append(bigEndian: UInt32(field.count))
                chunk += field
            }
            chunks[chunks.count - 1].bytes = chunk.count
        }
        try file.write(chunk)
    }

    func forEachRow(_ body: (_ table: Table, _ key: [UInt8], _ value: [UInt8]) throws -> Void) throws {
        var offset: Int64 = 0
        for (table, bytes) in chunks {
            var rest = try file.read(atMost: bytes, at: offset)[...]
            func nextField() -> [UInt8] {
                let length = rest.prefix(4).reduce(0) { $0 << 8 | Int($1) }
                defer { rest = rest.dropFirst(4 + length) }
                return Array(rest.dropFirst(4).prefix(length))
            }
            guard rest.count == bytes else {
                throw HoldfastError(code: .ioFailed, message: "'\(file.path)' cannot be read. Run the dump again.")
            }
            while !rest.isEmpty { try body(table, nextField(), nextField()) }
            offset += Int64(bytes)
        }
    }
}
