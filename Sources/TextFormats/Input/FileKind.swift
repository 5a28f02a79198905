/// Recognises input files that are not JSON, such as archives and spreadsheets, by their first bytes.
package enum FileKind {
    private static let packed: [(beginning: [UInt8], name: String, command: String)] = [
        ([0x1F, 0x8B], "gzip", "gzip -dc"), ([0x28, 0xB5, 0x2F, 0xFD], "zstd", "zstd -dc"),
        (Array("BZh".utf8), "bzip2", "bzip2 -dc"), ([0xFD, 0x37, 0x7A, 0x58, 0x5A, 0], "xz", "xz -dc"),
        ([0x04, 0x22, 0x4D, 0x18], "lz4", "lz4 -dc"),
    ]

    private static let others: [(beginning: [UInt8], what: String, advice: String)] = [
        ([0x37, 0x7A, 0xBC, 0xAF, 0x27, 0x1C], "a 7-Zip archive", "Unpack it first."),
        ([0xD0, 0xCF, 0x11, 0xE0], "an Excel or Word document", sheet),
        (Array("SQLite format 3\0".utf8), "an SQLite database", "Print its rows with 'sqlite3 -json'."),
        (Array("PAR1".utf8), "a Parquet file", "Convert it to JSON lines first."),
        (Array("Obj\u{1}".utf8), "an Avro file", "Convert it to JSON lines first."),
        (Array("%PDF".utf8), "a PDF", "Export the data as JSON."),
        ([0x7F, 0x45, 0x4C, 0x46], "a program", "Name the file with the JSON data instead."),
    ]

    private static let sheet = "Export the sheet as CSV in UTF-8, and convert its rows to JSON objects."

    /// The format in which a file that starts with `bytes` is compressed, and a command that decompresses it.
    package static func compression(of bytes: [UInt8]) -> (name: String, command: String)? {
        packed.first { bytes.starts(with: $0.beginning) }.map { ($0.name, $0.command) }
    }

    package static func isTar(_ bytes: [UInt8]) -> Bool { bytes.dropFirst(257).starts(with: "ustar".utf8) }

    /// The kind of an input that starts with `bytes`; nil if it may be text.
    static func detectBinary(_ bytes: [UInt8]) -> ForeignInput? {
        if let kind = compression(of: bytes) {
            return ForeignInput(
                what: "compressed with \(kind.name)",
                advice: "Unpack it first: \(kind.command) FILE | holdfast ... -"
            )
        }
        if bytes.starts(with: [0x50, 0x4B, 3, 4]) || bytes.starts(with: [0x50, 0x4B, 5, 6]) {
            let names = bytes.prefix(8192).split(separator: UInt8(ascii: "/")).map {
                String(decoding: $0, as: UTF8.self)
            }
            let isSheet = names.contains { $0.hasSuffix("xl") || $0.contains("[Content_Types].xml") }
            return isSheet
                ? ForeignInput(what: "an Excel workbook (xlsx)", advice: sheet)
                : ForeignInput(what: "a zip archive", advice: "Unpack it first: unzip -p FILE | holdfast ... -")
        }
        if let kind = others.first(where: { bytes.starts(with: $0.beginning) }) {
            return ForeignInput(what: kind.what, advice: kind.advice)
        }
        if isDataFile(bytes) {
            return ForeignInput(
                what: "the data file of a store",
                advice: "Print its entries with 'holdfast records STORE --values base64'."
            )
        }
        return nil
    }

    /// Whether the bytes have LMDB's magic number, as the first page of a store's data file does.
    static func isDataFile(_ bytes: [UInt8]) -> Bool { bytes.dropFirst(16).starts(with: [0xDE, 0xC0, 0xEF, 0xBE]) }
}
