import ReplayStore
import TestSupport
import Testing

@testable import RaftApply

@Suite("The limits of one replica", .throttled) struct LocalLimitTests {
    @Test(
        "a local or unknown limit never becomes the outcome of a command",
        arguments: ["disk", "fileSize", "map", "tables", "unknown", nil]
    )
    func local(field: String?) {
        var error = HoldfastError(code: .full, message: "A limit was reached.")
        error.field = field
        #expect(!error.isDeterministicRefusal)
    }
}
