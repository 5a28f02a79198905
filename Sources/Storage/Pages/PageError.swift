package import HoldfastPlatform

/// An error for a data file that is damaged or cannot be read.
package struct PageError: Error, Sendable, Hashable, CustomStringConvertible {
    /// The damaged page; nil if the error is not about one page.
    package var page: UInt64?
    /// What is wrong, as text for a user.
    package var what: String
    /// The failed system call; nil if the data was read but is wrong.
    package var system: SystemError?

    package init(_ what: String, page: UInt64? = nil) {
        self.page = page
        self.what = what
    }

    init(_ system: SystemError) {
        what = system.description
        self.system = system
    }

    package var description: String { page.map { "page \($0): \(what)" } ?? what }
}
