/// An error message whose parts can be marked with a meaning, so that a caller can replace them.
///
/// For example, the library says "write 3 of the call". The command-line tool replaces this with the line of its input.
package struct ErrorText: Sendable, ExpressibleByStringInterpolation, CustomStringConvertible {
    package enum Meaning: Sendable {
        /// The process that has the store open, as the LOCK file names it.
        case owner
        /// The statement that nothing of the call was queued.
        case nothingQueued
        /// The number of the write in its call.
        case place
        /// The statement that a write differs from the earlier write at this index of the call.
        case difference(from: Int)
        /// The first steps after damage was found.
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

    package var description: String { told { words, _ in words } }

    /// Returns the message with each marked part replaced by the result of `tell`.
    package func told(_ tell: (_ words: String, _ meaning: Meaning) -> String) -> String {
        parts.map { part in part.meaning.map { tell(part.words, $0) } ?? part.words }.joined()
    }
}

extension ErrorText: Hashable {
    package static func == (first: Self, second: Self) -> Bool { first.description == second.description }

    package func hash(into hasher: inout Hasher) { hasher.combine(description) }
}
