import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastTool

@Suite("Short texts in tables", .throttled) struct ShortTextTests {
    @Test("a duration takes at most six columns, and a share at most six") func widths() {
        var random = SplitMix64(seed: 7)
        let values = (0..<10_000).map { _ in
            UInt64.random(in: 0...(.max), using: &random) >> UInt64.random(in: 0...63, using: &random)
        }
        for value in values {
            #expect(shortDuration(Double(value)).utf8.count <= 6, "\(value)")
            #expect(percentText(Double(value) / 1000).utf8.count <= 6, "\(value)")
        }
    }

    @Test("durations and shares are rounded down, and only a full limit has 100 %") func texts() {
        let lengths: [Double] = [0, 999, 1000, 9949, 9999, 59_999, 61_000, 3_599_999, 90_061_000, 9e9, 1e300]
        #expect(
            lengths.map(shortDuration)
                == ["0ms", "999ms", "1.0s", "9.9s", "9s", "59s", "1m01s", "59m59s", "1d01h", "104d", ">9999d"]
        )
        #expect(
            [0, 0.001, 0.456, 0.9999, 1, 3.5, 1e9].map(percentText) == [
                "0%", "<1%", "45%", "99%", "100%", "350%", ">9999%",
            ]
        )
    }

    @Test("wide characters count as two columns, and combining marks as none") func columns() {
        #expect(columnCount("目録") == 4)
        #expect(columnCount("e\u{301}") == 1)
    }
}
