public import Logging
public import ReplayStore
public import Testing

/// The journal of the stores in tests.
///
/// By default, a store creates its journal after eight transactions, and a short test would never fill a file of it.
/// Tests use a small journal from the first transaction on, so that they pass through many checkpoints.
enum TestJournal {
    /// False in a test with the trait ``DefaultSettings``.
    @TaskLocal static var isSmall = true
    static let transactionsBefore = 0
    static let fileBytes = 64 << 10

    /// The environment that gives the same journal to the stores of a child process; `StoreOptions` reads it.
    static var environment: [String: String] {
        isSmall ? ["HOLDFAST_JOURNAL": "\(transactionsBefore):\(fileBytes)"] : [:]
    }
}

extension StoreOptions {
    /// Options with the tests' small journal, and a memory map that is small enough for the sanitizers.
    public static func testing(
        compressionLevel: Int = 1,
        acknowledgeReserveBytes: Int? = nil,
        mapSizeBytes: Int? = nil,
        logger: Logger = Logger(label: "holdfast")
    ) -> Self {
        var options = Self(compressionLevel: compressionLevel, logger: logger)
        if TestJournal.isSmall {
            options.transactionsBeforeJournal = TestJournal.transactionsBefore
            options.journalFileBytes = TestJournal.fileBytes
            options.mapSizeBytes = 1 << 30
        }
        if let acknowledgeReserveBytes { options.acknowledgeReserveBytes = acknowledgeReserveBytes }
        if let mapSizeBytes { options.mapSizeBytes = mapSizeBytes }
        return options
    }

    /// Options for tests with many stores: a small reserve on disk, and no log.
    public static var small: Self { .testing(acknowledgeReserveBytes: 64 << 10, logger: .silent) }
}

/// Gives the stores of a test, including those of its child processes, the journal and the memory map that users get.
public struct DefaultSettings: TestTrait, TestScoping {
    /// Runs the test with the default settings.
    @concurrent public func provideScope(
        for test: Test,
        testCase: Test.Case?,
        performing function: @Sendable @concurrent () async throws -> Void
    ) async throws {
        try await TestJournal.$isSmall.withValue(false) { try await function() }
    }
}

extension Trait where Self == DefaultSettings {
    /// Runs a test with the settings that users get.
    public static var defaultSettings: Self { Self() }
}
