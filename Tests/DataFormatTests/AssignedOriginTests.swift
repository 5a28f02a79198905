import RegionFailover
import ReplayFormat
import TestSupport
import Testing

@Suite("The origins that Holdfast assigns", .throttled) struct AssignedOriginTests {
    private static let uuid = "01234567-89ab-cdef-0000-000000000001"

    @Test(
        "each kind has the form of the earlier releases, and is recognised by it",
        arguments: [
            (.queue, 7, "7"), (.member, 0xab, "00000000000000ab"), (.committed, 0xab, "x00000000000000ab"),
            (.requeued, 7, "m7"), (.requeued, 0, "m0"),
        ] as [(AssignedOrigin, UInt64, String)]
    )
    func forms(kind: AssignedOrigin, number: UInt64, suffix: String) {
        let origin = kind.origin(in: StoreID(high: 0x0123_4567_89ab_cdef, low: 1), number)
        #expect(origin.rawValue == "\(Self.uuid).\(suffix)")
        #expect(AssignedOrigin(of: origin) == kind)
    }

    @Test("other origins have no kind", arguments: ["us", uuid, uuid + ".", uuid + "-m1"])
    func others(name: String) throws { #expect(AssignedOrigin(of: try RegionID(name)) == nil) }
}
