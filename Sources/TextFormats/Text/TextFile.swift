private import FoundationEssentials
package import HoldfastPlatform

/// A small hand-edited text file, such as a file of headers, tokens or certificates.
///
/// It can be in UTF-8, or in UTF-16 with a byte order mark, and can have any line endings.
package struct TextFile: Sendable, Hashable {
    /// Why a file cannot be used.
    package struct Fault: Error, Sendable, Hashable, CustomStringConvertible {
        /// A sentence without its final period, which names the file but quotes nothing from it.
        package var description: String
        /// The value of `errno`, if the system has refused to read the file.
        package var errorNumber: CInt?

        package init(_ description: String, errorNumber: CInt? = nil) {
            (self.description, self.errorNumber) = (description, errorNumber)
        }
    }

    private static let bytesMax = 1 << 20

    /// The content in UTF-8, with a line feed at each line ending, and without byte order marks.
    package let text: String

    /// Reads the file at `path`, which must be a regular one so that it can be read again.
    package init(reading path: String, of setting: FileSetting) throws(Fault) {
        var name: String { "The \(setting.file(at: path))" }
        let bytes: [UInt8]
        do throws(SystemError) { bytes = try Self.bytes(at: path) } catch {
            let notRegular: CInt = 22
            guard error.number != notRegular else {
                throw Fault("\(name) is not a regular file, so it cannot be read again after a change")
            }
            let hint = FileSystem.exists(path) ? "" : ". That setting takes the path of a file, and not its content"
            throw Fault("\(name) cannot be read: \(errorText(error.number))\(hint)", errorNumber: error.number)
        }
        guard bytes.count <= Self.bytesMax else { throw Fault("\(name) is larger than 1 MiB") }
        guard let text = String(saved: bytes) else { throw Fault("\(name) is not plain text. Save it in UTF-8") }
        self.init(text)
    }

    /// The raw content of a regular file, up to one byte more than the limit.
    package static func bytes(at path: String) throws(SystemError) -> [UInt8] {
        let file = try File(regular: path, 0)
        return try file.read(atMost: min(Int(try file.size()), bytesMax) + 1)
    }

    /// Normalises text that does not come from a file, such as the value of an environment variable.
    package init(_ content: String) {
        var text = String.UnicodeScalarView()
        var previous: Unicode.Scalar = " "
        // Files that were joined have a byte order mark in the middle, and DOS programs end a file with Ctrl-Z.
        for scalar in content.unicodeScalars where scalar != "\u{FEFF}" && scalar != "\u{1A}" {
            if scalar != "\n" || previous != "\r" { text.append(scalar == "\r" ? "\n" : scalar) }
            previous = scalar
        }
        self.text = String(text)
    }

    /// The trimmed lines, numbered from 1, except for empty lines and those that begin with `#`.
    package var lines: [(number: Int, text: String)] {
        zip(1..., text.split(separator: "\n", omittingEmptySubsequences: false)).compactMap { number, line in
            let line = line.trimmingWhitespace
            return line.isEmpty || line.utf8.first == UInt8(ascii: "#") ? nil : (number, line)
        }
    }

    /// The content without indentation, blank lines and comments, because a PEM parser accepts no indentation.
    package var pem: [UInt8] { lines.flatMap { Array($0.text.utf8) + [UInt8(ascii: "\n")] } }
}

extension TextFile {
    /// Names the quotes or the comment that a credential would silently include, with the remedy; nil if it has none.
    package static func decoration(of value: some StringProtocol) -> String? {
        let words = value.split(whereSeparator: \.isWhitespace)
        if words.dropFirst().contains(where: { $0.hasPrefix("#") }) {
            return "a trailing comment, which would become part of it. Put the comment on a line of its own"
        }
        let quotes = "\"'“”‘’"
        // The quotes can enclose the whole value, or the token after a scheme such as Bearer.
        guard value.last.map(quotes.contains) == true,
            words.prefix(2).contains(where: { $0.first.map(quotes.contains) == true })
        else { return nil }
        return "quotes, which would become part of it. Remove them"
    }
}

extension String {
    /// Decodes UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes; nil for anything else.
    package init?(saved bytes: [UInt8]) {
        let isWide = bytes.starts(with: [0xFF, 0xFE]) || bytes.starts(with: [0xFE, 0xFF])
        guard !isWide || bytes.count.isMultiple(of: 2),
            let text = String(data: Data(bytes), encoding: isWide ? .utf16 : .utf8),
            !text.utf8.contains(0)
        else { return nil }
        self = text
    }
}
