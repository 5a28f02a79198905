package import ReplayFormat

/// The writes of one append, which either all have an identity, or all get one from the store.
package enum AppendWrites: Sendable {
    case known([OutstandingWrite])
    case new([NewWrite])

    /// The bytes of keys, values and clocks.
    package var rawBytes: Int {
        switch self {
        case .known(let writes): writes.reduce(0) { $0 + $1.rawBytes }
        case .new(let writes): writes.reduce(0) { $0 + $1.rawBytes }
        }
    }
}
