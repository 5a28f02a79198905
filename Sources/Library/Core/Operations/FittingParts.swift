package import ReplayStore

extension Array {
    /// Calls `body` with consecutive parts of the array, which are halved for as long as it throws `full` or
    /// `tooLarge`, so that a command makes progress whenever one element fits.
    ///
    /// `waitForRoom`: Called if a single element does not fit; it returns false to give up and throw the error.
    package func forEachFittingPart(
        waitForRoom: () async -> Bool = { false },
        _ body: (ArraySlice<Element>) async throws(HoldfastError) -> Void
    ) async throws(HoldfastError) {
        var (rest, size) = (self[...], count)
        while !rest.isEmpty {
            let part = rest.prefix(size)
            do throws(HoldfastError) {
                try await body(part)
                (rest, size) = (rest.dropFirst(part.count), part.count + part.count / 4 + 1)
            } catch {
                guard error.code == .full || error.code == .tooLarge else { throw error }
                size = (part.count + 1) / 2
                if part.count > 1 { continue }
                guard error.isTemporarilyFull, await waitForRoom() else { throw error }
            }
        }
    }
}
