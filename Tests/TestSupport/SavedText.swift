/// Text files as editors save them.
package enum SavedText {
    /// `text` with each line ending, with byte order marks, in UTF-16, and without a final line ending.
    package static func variants(of text: String) -> [[UInt8]] {
        let windows = text.split(separator: "\n", omittingEmptySubsequences: false).joined(separator: "\r\n")
        let units = [0xFEFF] + windows.utf16
        return [
            Array(windows.utf8), [0xEF, 0xBB, 0xBF] + windows.utf8, text.utf8.map { $0 == 0x0A ? 0x0D : $0 },
            units.flatMap { [UInt8($0 & 0xFF), UInt8($0 >> 8)] }, units.flatMap { [UInt8($0 >> 8), UInt8($0 & 0xFF)] },
            Array(text.utf8.dropLast()),
        ]
    }
}
