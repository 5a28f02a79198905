import Glibc
import HoldfastBytes
import HoldfastTesting
import HoldfastZstd
import RegionFailover
import ReplayFormat
import TestSupport
import Testing

@testable import HoldfastTextFormats
@testable import HoldfastTool
@testable import ReplayStore

@Suite("A line of many small values", .throttled) struct ManyValuesTests {
    /// The beginning of a line and its repeated part: values of two or a few bytes, or names that all differ.
    private static let shapes = [
        ("[", "0,"), (#"{"a":["#, #"{"":0},"#), ("[", "[0],"), ("{", #""a name of 27 bytes %":0,"#),
    ]

    private static func line(_ shape: Int, bytes: Int) -> [UInt8] {
        let (beginning, item) = shapes[shape]
        var line = Array(beginning.utf8)
        line.reserveCapacity(bytes + 64)
        let parts = item.utf8.split(separator: UInt8(ascii: "%")).map { Array($0) }
        var number = 10_000_000
        while line.count < bytes {
            line += parts[0]
            guard parts.count > 1 else { continue }
            number += 1
            line += String(number).utf8
            line += parts[1]
        }
        return line
    }

    /// The memory for half a million values: an array doubles its capacity, and names are kept to find duplicates.
    private static let constant = 48 << 20

    @Test(
        "a line of many small values is refused, and takes memory only in proportion to its length",
        arguments: Rounds.quarter([0, 1, 2, 3])
    )
    func refused(shape: Int) async {
        Heap.prepare()
        await #expect(processExitsWith: .success) { [shape = shape as Int] in
            Heap.run {
                let line = ManyValuesTests.line(shape, bytes: 4 << 20)
                let before = Heap.end
                precondition((try? JSON(parsing: line)) == nil)
                let grown = Heap.end - before
                precondition(
                    grown <= 2 * line.count + ManyValuesTests.constant,
                    "it took \(grown) bytes of \(line.count)"
                )
                exit(0)
            }
        }
    }
}
