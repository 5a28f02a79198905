import ArgumentParser
import FoundationEssentials
import HoldfastCore
import HoldfastPlatform

extension CompletionKind {
    /// Shell completion that offers the regions of the store on the command line, or nothing if it cannot be read.
    ///
    /// Like `holdfast queues`, this takes no lock and changes nothing.
    static let regions = CompletionKind.custom { words, current, _ in
        // Skip the subcommand itself, whose name could also be that of a directory.
        for index in words.indices.reversed() where index > 1 && index != current {
            let path = unquoted(words[index])
            if FileSystem.exists("\(path)/data.mdb") { return Advice.regions(of: path) }
        }
        return []
    }
}

/// Expands a word as a shell would: removes quotes and backslashes, and replaces a leading `~/`.
private func unquoted(_ word: String) -> String {
    var (text, quote, isEscaped): (String, Character?, Bool) = ("", nil, false)
    for character in word {
        if isEscaped {
            text.append(character)
            isEscaped = false
        } else if character == "\\", quote != "'" {
            isEscaped = true
        } else if character == quote {
            quote = nil
        } else if quote == nil, character == "'" || character == "\"" {
            quote = character
        } else {
            text.append(character)
        }
    }
    guard word.hasPrefix("~/"), let home = ProcessInfo.processInfo.environment["HOME"] else { return text }
    return home + text.dropFirst()
}
