/// The procedure that brings a marked region up to date, in the words that all messages use.
///
/// The pause is what makes it safe. A write that is delivered between taking the copy and loading it would be
/// overwritten by the copy, and would no longer be queued.
package enum ResyncAdvice {
    /// The steps, as complete sentences.
    ///
    /// `store`: The store's path or URL, quoted for the shell.
    package static func steps(store: String = "STORE", region: String = "REGION") -> String {
        let arguments = "\(store) --region \(region)"
        return """
            A resync has five steps. 1. Let the entries from before the mark be delivered. 2. Pause the replay \
            (holdfast region pause \(arguments)) and any consumer of your own, and let the batches in flight end, \
            which takes at most the replay's timeout, 30 s by default. 3. Only then take a copy of the primary's data, \
            and load it into the region. 4. Clear the mark (holdfast region clear-resync \(arguments)). 5. Resume the \
            replay (holdfast region resume \(arguments)). A copy that goes through the queue needs no pause.
            """
    }

    /// Names the steps in a table or a list, which has no room for them.
    package static let reference = "the steps in 'holdfast help region clear-resync'"

    /// Precedes any advice to resume the replay of a marked region.
    package static let keepPause =
        "If the pause is for the region's resync, keep it until the copy is loaded and the mark is cleared."
}
