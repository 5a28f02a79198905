import HoldfastPlatform

/// What an example prints, in place of standard output.
final class Printed: Sendable {
    @TaskLocal static var current: Printed?
    let lines = Lock<[String]>([])
}

/// Records the line while an example runs, and prints it in any other test.
///
/// One for each number of items, so that the library's is never preferred.
func print(_ item: some Any) { keep(["\(item)"]) }
func print(_ first: some Any, _ second: some Any) { keep(["\(first)", "\(second)"]) }
func print(_ first: some Any, _ second: some Any, _ third: some Any) { keep(["\(first)", "\(second)", "\(third)"]) }

private func keep(_ items: [String]) {
    let line = items.joined(separator: " ")
    guard let printed = Printed.current else { return Swift.print(line) }
    printed.lines.withLock { $0.append(line) }
}
