private import HoldfastPlatform

/// A setting whose value is the path of a file, and how messages refer to that file.
///
/// Operators sometimes give such a setting the file's content, which can be a key or a token. So a message shows the
/// value only if a file exists there.
package struct FileSetting: Sendable, Hashable {
    /// The option, the variable or the key, as the operator writes it.
    package var name: String
    /// The text in a configuration file, if variables were expanded in it; messages show it in place of the path.
    package var written: String?

    package init(_ name: String, written: String? = nil) { (self.name, self.written) = (name, written) }

    /// The text that may be shown for `path`; nil if there is none.
    package func displayText(for path: String) -> String? { written ?? (FileSystem.exists(path) ? path : nil) }

    /// Names the file in a sentence, as in "file 'tls.key' of --key".
    package func file(at path: String) -> String {
        displayText(for: path).map { "file '\(printable($0))' of \(name)" } ?? "file of \(name)"
    }
}
