import Foundation
import Glibc
import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("Opening a store", .throttled) struct OpeningTests {
    @Test("a store can be open only once in a process, whatever its path") func twiceInOneProcess() async throws {
        let directory = try TemporaryDirectory()
        let controller = try await create(directory.appending("store"))
        _ = unsafe symlink(directory.appending("store"), directory.appending("link"))
        for name in ["store", "link"] {
            let path = directory.appending(name)
            #expect(
                await code { try await RegionFailoverController.open(at: path, options: Deployment.options) }
                    == .alreadyOpen
            )
        }
        await controller.close()
        let again = try await RegionFailoverController.open(
            at: directory.appending("link"),
            options: Deployment.options
        )
        await again.close()
    }

    @Test("openOrCreate creates a store at the first start, and keeps its queues and its primary at the next ones")
    func openOrCreate() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        for start in 1...3 as ClosedRange<UInt64> {
            let local: RegionID = start == 1 ? "us" : "eu"
            let controller = try await RegionFailoverController.openOrCreate(
                at: path,
                configuration: FailoverConfiguration(local: local, regions: ["us", "eu"]),
                options: Deployment.options
            )
            #expect(controller.actingPrimary == "us")
            try await controller.append([write(start)], to: "eu")
            #expect(try await controller.pendingCount(for: "eu") == start)
            await controller.close()
        }
    }

    @Test("openOrCreate creates no second store if a store has lost its data file, or the parent directory is missing")
    func openOrCreateNothing() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        await (try await create(path)).close()
        try FileManager.default.removeItem(atPath: path + "/data.mdb")
        for (path, expected) in [(path, HoldfastError.Code.damaged), (directory.appending("no/store"), .notFound)] {
            let failure = await code {
                try await RegionFailoverController.openOrCreate(
                    at: path,
                    configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
                    options: Deployment.options
                )
            }
            #expect(failure == expected)
            #expect(!FileManager.default.fileExists(atPath: path + "/data.mdb"))
        }
    }

    @Test("a lock of another process is reported, with the text of the LOCK file") func foreignLock() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        await (try await create(path)).close()
        let descriptor = unsafe open(path + "/LOCK", O_RDWR)
        defer { Glibc.close(descriptor) }
        // An ordinary record lock, as any program takes it, instead of the store's own kind.
        var range = flock()
        range.l_type = Int16(F_WRLCK)
        try #require(unsafe fcntl(descriptor, F_SETLK, &range) == 0)
        let error = await #expect(throws: HoldfastError.self) {
            try await RegionFailoverController.open(at: path, options: Deployment.options)
        }
        #expect(error?.code == .inUse)
        #expect(error?.message.contains("pid \(getpid())") == true)
    }

    /// A record lock of POSIX would end as soon as the process closes any descriptor of the file.
    @Test("a store keeps its lock when other code in the process opens and closes the locked file")
    func closedDescriptor() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        // With a socket, the tool would not try the lock.
        var options = Deployment.options
        options.listens = false
        let controller = try await create(path, options: options)
        for name in ["LOCK", "data.mdb"] {
            let descriptor = unsafe open(path + "/" + name, O_RDWR)
            try #require(descriptor >= 0)
            close(descriptor)
        }
        let line = #"{"origin":"us","incarnation":1,"sequence":1,"key":"k","value":"v"}"#
        let other = try Tool.run(["append", path, "--region", "eu"], input: line)
        #expect(other.status == 75, "\(other.errorOutput)")
        try await controller.append([write(1)], to: "eu")
        await controller.close()
    }

    /// A program that is being started has copies of all descriptors until it runs, which cannot be prevented.
    @Test("a closed store can be opened again, even if a copy of its lock's descriptor is open")
    func copiedDescriptor() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        let controller = try await create(path)
        let lock = try FileManager.default.contentsOfDirectory(atPath: "/proc/self/fd").first { descriptor in
            let target = try? FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/fd/\(descriptor)")
            return target?.hasSuffix("\(directory.path.split(separator: "/").last ?? "")/store/LOCK") == true
        }
        let copy = dup(try #require(lock.flatMap { Int32($0) }))
        defer { Glibc.close(copy) }
        await controller.close()
        await (try await RegionFailoverController.open(at: path, options: Deployment.options)).close()
    }

    @Test("a missing store, and other files at its path, give different errors") func nothingThere() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        #expect(
            await code { try await RegionFailoverController.open(at: path, options: Deployment.options) } == .notFound
        )
        await (try await create(path)).close()
        #expect(await code { try await create(path) } == .alreadyExists)
        try #require(unsafe mkdir(directory.appending("full"), 0o700) == 0)
        try #require(unsafe creat(directory.appending("full/other"), 0o600) >= 0)
        #expect(await code { try await create(directory.appending("full")) } == .alreadyExists)
        #expect(await code { try await create(directory.appending("no/parent")) } == .notFound)
    }

    @Test(
        "a data file that is too short or has no meta page is refused before LMDB opens it",
        arguments: [0, 1, 2, 3, 4]
    )
    func brokenFile(kind: Int) async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        let controller = try await create(path)
        try await controller.append((1...3000).map { write($0, "key \($0)", "value \($0 &* 0x9E37_79B9)") }, to: "eu")
        await controller.close()
        let descriptor = unsafe open(path + "/data.mdb", O_RDWR)
        let zeros = [UInt8](repeating: 0, count: 4096)
        switch kind {
        case 0: _ = ftruncate(descriptor, 8192)
        case 1: _ = unsafe pwrite(descriptor, zeros, 4096, 0)
        case 2: _ = unsafe pwrite(descriptor, zeros, 4096, 4096)
        case 3: _ = unsafe pwrite(descriptor, zeros + zeros, 8192, 0)
        default: _ = ftruncate(descriptor, 100)
        }
        close(descriptor)
        let error = await #expect(throws: HoldfastError.self) {
            try await RegionFailoverController.open(at: path, options: Deployment.options)
        }
        #expect(error?.code == .damaged)
        #expect(error?.message.contains("holdfast recover") == true)
        #expect(try StoreCheck.run(path, level: .quick).isClean == false)
    }

    @Test("only the owner can access the files of a store") func permissions() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        await (try await create(path)).close()
        func mode(_ path: String) -> UInt32 {
            var status = stat()
            return unsafe stat(path, &status) == 0 ? status.st_mode & 0o777 : 0
        }
        #expect(mode(path) == 0o700)
        #expect(
            ["data.mdb", "LOCK", "lock.mdb", "reserve"].map { mode(path + "/" + $0) } == [0o600, 0o600, 0o600, 0o600]
        )
    }

    /// Makes the creation of a store fail before its first commit, and returns the error's code.
    private func interruptedMaking(_ path: String) async -> HoldfastError.Code? {
        await code {
            _ = try await ReplayStore.open(
                path,
                .new(.random(), created: Timestamp(milliseconds: 0)),
                options: Deployment.options
            ) { (_) throws(HoldfastError) -> Int in
                throw HoldfastError(code: .ioFailed, message: "as if the machine had stopped")
            }
        }
    }

    @Test("a program that the process starts inherits no descriptor of a store") func descriptors() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        let controller = try await create(path)
        try await controller.append([write(1)], to: "eu")
        for try await _ in controller.batches(for: "eu") { break }
        var found: Set<String> = []
        for name in try FileManager.default.contentsOfDirectory(atPath: "/proc/self/fd") {
            guard let target = try? FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/fd/\(name)"),
                let place = target.range(of: path.split(separator: "/").suffix(2).joined(separator: "/")),
                let descriptor = Int32(name)
            else { continue }
            #expect(fcntl(descriptor, F_GETFD) & FD_CLOEXEC != 0, "\(target)")
            found.insert(String(target[place.upperBound...]))
        }
        #expect(found.isSuperset(of: ["/LOCK", "/data.mdb", "/lock.mdb"]), "\(found)")
        await controller.close()
    }

    @Test("a store can be created where a creation has failed before its first commit")
    func failedCreate() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        #expect(await interruptedMaking(path) == .ioFailed)
        let reopened = await code { try await RegionFailoverController.open(at: path, options: Deployment.options) }
        #expect(reopened == .notFound)
        let controller = try await create(path)
        #expect(try await controller.append([write(1)], to: "eu").accepted == 1)
        await controller.close()
    }

    @Test(
        "a store can be created where a power loss has cut off the first write of a creation",
        arguments: 0..<4
    )
    func tornCreate(kind: Int) async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        _ = await interruptedMaking(path)
        // LMDB writes its two meta pages in one call. After a power loss one of them is there, or a part of one, or
        // neither.
        let descriptor = unsafe open(path + "/data.mdb", O_RDWR)
        let zeros = [UInt8](repeating: 0, count: 4096)
        if kind != 1 { _ = unsafe pwrite(descriptor, zeros, 4096, 0) }
        if kind != 0 { _ = unsafe pwrite(descriptor, zeros, 4096, 4096) }
        if kind == 3 { _ = ftruncate(descriptor, 4096) }
        close(descriptor)
        let reopened = await code { try await RegionFailoverController.open(at: path, options: Deployment.options) }
        #expect(reopened == .notFound)
        let controller = try await create(path)
        #expect(try await controller.append([write(1)], to: "eu").accepted == 1)
        await controller.close()
        // A former store is not replaced by a new one, whatever is left of its pages.
        let again = unsafe open(path + "/data.mdb", O_RDWR)
        defer { close(again) }
        _ = unsafe pwrite(again, zeros + zeros, 8192, 0)
        #expect(await code { try await create(path) } == .alreadyExists)
        let lock = try Data(contentsOf: URL(fileURLWithPath: path + "/LOCK"))
        _ = unsafe unlink(path + "/LOCK")
        #expect(await code { try await create(path) } == .alreadyExists)
        // This holds even if nothing is left, because LOCK says that there was a store.
        try lock.write(to: URL(fileURLWithPath: path + "/LOCK"))
        _ = ftruncate(again, 0)
        #expect(
            await code { try await RegionFailoverController.open(at: path, options: Deployment.options) } == .damaged
        )
        #expect(await code { try await create(path) } == .alreadyExists)
    }

    @Test("a store can be created where a creation was interrupted", arguments: [0, 512, 4096])
    func interruptedCreate(bytes: Int) async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        // The part of LMDB's two meta pages that is there after an interrupted write. The first page has no commit yet.
        let other = directory.appending("other")
        await (try await create(other, options: Deployment.optionsWithoutJournal)).close()
        let begun = try Data(contentsOf: URL(fileURLWithPath: other + "/data.mdb")).prefix(bytes)
        try #require(unsafe mkdir(path, 0o700) == 0)
        try begun.write(to: URL(fileURLWithPath: path + "/data.mdb"))
        #expect(
            await code { try await RegionFailoverController.open(at: path, options: Deployment.options) } == .notFound
        )
        let controller = try await create(path)
        #expect(try await controller.append([write(1)], to: "eu").accepted == 1)
        await controller.close()
    }

    /// How the last process that had the store open left its LOCK.
    enum Ending: CaseIterable { case closed, killed, lost }

    /// The last writes of a killed process may be only in the system's memory, until the next commit syncs them.
    @Test("opening a store makes a commit, unless its LOCK says that the store was closed", arguments: Ending.allCases)
    func firstCommit(after ending: Ending) async throws {
        let directory = try TemporaryDirectory()
        let (path, options) = (directory.appending("store"), Deployment.optionsWithoutJournal)
        var controller = try await create(path, options: options)
        let before = try await controller.append([write(1)], to: "eu").durability
        await controller.close()
        let lock = URL(fileURLWithPath: path + "/LOCK")
        let text = try Data(contentsOf: lock)
        try #require(text.suffix(7) == Data("closed\n".utf8))
        switch ending {
        case .closed: break
        case .killed: try text.dropLast(7).write(to: lock)
        case .lost: try FileManager.default.removeItem(at: lock)
        }
        controller = try await RegionFailoverController.open(at: path, options: options, time: manualTime)
        let after = try await controller.append([write(2)], to: "eu").durability
        await controller.close()
        guard case .synced(let first) = before, case .synced(let second) = after else {
            Issue.record("not synced: \(before), \(after)")
            return
        }
        #expect(second - first - 1 == (ending == .closed ? 0 : 1))
    }

    /// An upgrade that finds nothing to do makes no commit, so it cannot know what is on the disk.
    @Test("an upgrade with nothing to do does not mark a killed store as closed") func idleUpgrade() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        await (try await create(path)).close()
        let lock = URL(fileURLWithPath: path + "/LOCK")
        try Data(contentsOf: lock).dropLast(7).write(to: lock)
        let outcome = try Tool.run(["upgrade", path, "--yes"])
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        #expect(try Data(contentsOf: lock).suffix(7) != Data("closed\n".utf8))
    }

    /// The system reports a failed sync only once, so the next sync could succeed although data is missing.
    @Test("a store that could not sync a commit refuses every call until it is opened again")
    func failedSync() async throws {
        let directory = try TemporaryDirectory()
        let (path, options) = (directory.appending("store"), Deployment.optionsWithoutJournal)
        var controller = try await create(path, options: options)
        try await controller.append([write(1)], to: "eu")
        // A pipe cannot be synced.
        let pipe = Pipe()
        for name in try FileManager.default.contentsOfDirectory(atPath: "/proc/self/fd") {
            let target = try? FileManager.default.destinationOfSymbolicLink(atPath: "/proc/self/fd/\(name)")
            guard let target, target.hasSuffix("store/data.mdb"), let descriptor = Int32(name),
                target.contains(directory.path.split(separator: "/").last ?? "?")
            else { continue }
            try #require(dup2(pipe.fileHandleForWriting.fileDescriptor, descriptor) == descriptor)
        }
        #expect(await code { try await controller.append([write(3)], to: "eu") } == .ioFailed)
        #expect(await code { try await controller.append([write(2)], to: "eu") } == .poisoned)
        await controller.close()
        controller = try await RegionFailoverController.open(at: path, options: options, time: manualTime)
        #expect(try await controller.pendingCount(for: "eu") == 1)
        await controller.close()
    }
}

private let configuration = FailoverConfiguration(local: "us", regions: ["us", "eu"])

private let manualTime = ManualTime(wallMilliseconds: 1_000_000)

private func create(
    _ path: String,
    options: StoreOptions = Deployment.options
) async throws -> RegionFailoverController {
    try await RegionFailoverController.create(
        at: path,
        configuration: configuration,
        options: options,
        time: manualTime
    )
}
