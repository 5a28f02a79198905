import Holdfast
import Platform
import TextFormats

/// The JSON objects of a file or of standard input, read piece by piece.
struct ObjectReader {
    /// The most bytes in an object: large enough to read everything that the tool prints.
    ///
    /// JSON needs at most six characters for a byte of text (`\u0001`). Hexadecimal and base64 need fewer. The names
    /// and numbers in the same object take far less than 1 MiB.
    static let lengthMax =
        6 * (OutstandingWrite.valueSizeMax + OutstandingWrite.keySizeMax + OutstandingWrite.clockSizeMax) + 1 << 20
    private static let pieceBytes = 256 << 10

    private let name: String?
    private let file: File
    /// The size of the file; nil for an input without one, such as a pipe.
    let size: Int64?
    private(set) var bytesRead: Int64 = 0
    private var splitter: ObjectSplitter
    private var isAtEnd = false

    /// Opens the file at `path`, or standard input where `path` is nil or `-`.
    ///
    /// `areCommands`: See ``ObjectSplitter``.
    init(_ path: String?, areCommands: Bool = false) throws(Failure) {
        name = path
        splitter = ObjectSplitter(lengthMax: Self.lengthMax, areCommands: areCommands)
        do throws(SystemError) {
            if let path, path != "-" {
                file = try File(path, 0)
                let size = try file.size()
                self.size = size > 0 ? size : nil
            } else {
                file = File(adopting: 0, path: "standard input")
                size = nil
            }
        } catch {
            throw Failure(reading: path, error)
        }
    }

    mutating func next() throws(Failure) -> InputObject? {
        while true {
            if let object = splitter.next() { return object }
            guard !isAtEnd else { return nil }
            let piece: [UInt8]
            do throws(SystemError) {
                piece = try file.read(atMost: Self.pieceBytes)
            } catch {
                throw Failure(reading: name, error)
            }
            bytesRead += Int64(piece.count)
            isAtEnd = piece.isEmpty
            do throws(ForeignInput) {
                try splitter.take(piece)
            } catch {
                throw Failure(
                    .damaged,
                    code: "malformedLine",
                    "The input '\(name ?? "-")' is \(error.what), not JSON. Nothing was read from it. \(error.advice)"
                )
            }
        }
    }
}
