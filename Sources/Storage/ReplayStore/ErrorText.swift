/// An error message whose parts can be marked with a meaning, so that a caller can replace them.
///
/// For example, the library identifies a write by its index in an append, as in "Write 3". The command-line tool
/// replaces this with the line of its input.
package struct ErrorText: Sendable, ExpressibleByStringInterpolation, CustomStringConvertible {
    package enum Meaning: Sendable {
        /// The part of an error message that names the process that has the store open, according to the LOCK file.
        case owner
        /// The part of an error message that says that none of the failed append's writes was queued.
        case nothingQueued
        /// The part of an error message that identifies a write by its index in the append, such as "Write 3".
        case place
        /// The part of an error message that says that a write conflicts with an earlier one of the same append; `from`
        /// is the earlier write's index.
        case difference(from: Int)
        /// The part of an error message that tells the operator what to do first about a damaged data file.
        case advice
    }

    package struct StringInterpolation: StringInterpolationProtocol {
        fileprivate var parts: [(words: String, meaning: Meaning?)] = []

        package init(literalCapacity: Int, interpolationCount: Int) {}

        package mutating func appendLiteral(_ literal: String) { parts.append((literal, nil)) }

        package mutating func appendInterpolation(_ value: some CustomStringConvertible) {
            parts.append((value.description, nil))
        }

        package mutating func appendInterpolation(_ text: ErrorText) { parts += text.parts }

        package mutating func appendInterpolation(_ words: String, as meaning: Meaning) {
            parts.append((words, meaning))
        }
    }

    package static let nothingQueued: Self = "\("Nothing of the call was queued", as: .nothingQueued)"

    package private(set) var parts: [(words: String, meaning: Meaning?)]

    package init(parts: [(words: String, meaning: Meaning?)]) { self.parts = parts }

    package init(stringLiteral text: String) { parts = [(text, nil)] }

    package init(stringInterpolation: StringInterpolation) { parts = stringInterpolation.parts }

    package static func + (first: Self, second: Self) -> Self { "\(first)\(second)" }

    package static func += (text: inout Self, more: Self) { text = text + more }

    package var description: String { rendered { words, _ in words } }

    /// Returns the message with each marked part replaced by the result of `tell`.
    package func rendered(_ render: (_ words: String, _ meaning: Meaning) -> String) -> String {
        parts.map { part in part.meaning.map { render(part.words, $0) } ?? part.words }.joined()
    }
}

extension ErrorText: Hashable {
    package static func == (first: Self, second: Self) -> Bool { first.description == second.description }

    package func hash(into hasher: inout Hasher) { hasher.combine(description) }
}
