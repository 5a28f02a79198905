import Foundation
import HoldfastTesting
import TestSupport
import Testing

/// A state in which users meet a store.
struct StoreSetup: Sendable, CustomTestStringConvertible {
    /// What the store holds.
    enum Content: Sendable {
        /// Nothing.
        case new
        /// What a `Service` puts into it.
        case worked
        /// The same, after a backup and its restoration with the backup's epoch.
        case restored

        var facts: StoreFacts {
            var facts = self == .new ? StoreFacts.new : .worked
            guard self == .restored else { return facts }
            facts.loseLaterWrites()
            facts["eu needs a resync"] = nil
            facts["epoch"] = "3"
            return facts
        }

        /// Creates a closed store.
        ///
        /// Each restore chooses other positions, so a restored store is equal only to copies of `original`.
        func make(_ path: String, like original: String? = nil) throws {
            guard self == .restored, let original else { return try close(Service(path, isNew: self == .new)) }
            try copyStore(original, to: path)
        }
    }

    /// How a store gets into the state.
    enum Making: Sendable {
        /// The function leaves the store's files at a path.
        case files(@Sendable (_ path: String) throws -> Void)
        /// A service has the store open, and has written most of it to the journal.
        case inUse
        /// The store is closed, and its disk has no room left.
        case onFullDisk
    }

    let testDescription: String
    var content = Content.worked
    let making: Making
    /// The fixture that holds the same; nil if a store of this version does.
    ///
    /// This version also records the new primary's backlog, so its digest differs from that of the releases.
    var equalFixture: String?

    static let onFullDisk = StoreSetup(testDescription: "on a full disk", making: .onFullDisk)
    /// The states that need no privileges.
    static let withoutMount = all.filter { $0.testDescription != onFullDisk.testDescription }
    static let all =
        [
            StoreSetup("new", .new) { try Content.new.make($0) },
            StoreSetup("closed") { try Content.worked.make($0) },
            StoreSetup(testDescription: "in use", making: .inUse),
            StoreSetup("killed") { try Service($0).kill() },
            StoreSetup("killed during a checkpoint") { try #require(try Service($0).kill(at: "commitAfter")) },
            onFullDisk,
            StoreSetup("copied while in use") { path in
                let service = try Service(path + "-original")
                try run(["-a", path + "-original", path], program: "/bin/cp")
                try close(service)
            },
            StoreSetup("restored from a backup of a store in use", .restored) { path in
                let service = try Service(path + "-original")
                try backUpAndRestore(path + "-original", to: path)
                try close(service)
            },
        ]
        + Rounds.sample(Fixture.all.filter { $0.name.hasPrefix("release-") }, step: 3).map { fixture in
            var state = StoreSetup("written by \(fixture.name)") { try fixture.copy(to: $0) }
            // From 2.0.0 on, a promotion also stores the successor's backlog, which changes the store's digest.
            let storesBacklog = fixture.name.contains("b0325a10")
            state.equalFixture = storesBacklog ? "release-b0325a10-closed" : "release-bbec1125-closed"
            return state
        }

    private init(testDescription: String, making: Making) {
        (self.testDescription, self.making) = (testDescription, making)
    }

    private init(_ name: String, _ content: Content = .worked, _ make: @escaping @Sendable (String) throws -> Void) {
        (testDescription, self.content, making) = (name, content, .files(make))
    }
}

private func close(_ service: Service) throws { try #require(try service.close()) }

private func run(_ arguments: [String], program: String = Tool.path()) throws {
    let outcome = try Tool.run(arguments, program: program)
    try #require(outcome.status == 0, "\(arguments): \(outcome.errorOutput)")
}

private func backUpAndRestore(_ store: String, to path: String) throws {
    try run(["backup", store, "--to", path + "-backup"])
    try run(["restore", path + "-backup", "--to", path, "--epoch", "2", "--yes"])
}
