import ArgumentParser

/// Refuses `-` as the name of a new directory, because the caller expects standard input or output.
package func refuseDash(asDirectory path: String) throws {
    guard path == "-" else { return }
    throw ValidationError(
        """
        A store or a backup is a directory, so '-' cannot stand for standard input or output here. Nothing was \
        written. Give a directory, and pack it with tar afterwards. 'holdfast dump' writes a store to a pipe, and \
        'holdfast load' reads one from it. For a directory with this name, write ./-
        """
    )
}
