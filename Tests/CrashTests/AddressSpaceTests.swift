import HoldfastLMDB
import HoldfastTesting
import TestSupport
import Testing

@Suite("The address space of a process with many stores", .throttled) struct AddressSpaceTests {
    /// Runs `TestWorker many` after a shell command that sets its limits.
    private func open(_ count: Int, heapMiB: Int, limits: String) throws -> Tool.Outcome {
        let directory = try TemporaryDirectory()
        defer { withExtendedLifetime(directory) {} }
        let worker = [Tool.worker, "many", directory.path, "\(count)", "\(heapMiB)"]
        return try Tool.run(["-c", "\(limits) && exec \"$@\"", "sh"] + worker, program: "/bin/sh")
    }

    @Test("a process opens 1,000 stores, and can still allocate 4 GiB", .defaultSettings) func thousand() throws {
        let outcome = try open(1000, heapMiB: 4096, limits: "ulimit -n $(ulimit -Hn)")
        #expect(outcome.status == 0 && outcome.lines == ["1000"], "\(outcome.output)\(outcome.errorOutput)")
    }

    @Test("under ulimit -v, a store is refused before it takes the heap's quarter", .defaultSettings)
    func limited() throws {
        let outcome = try open(1000, heapMiB: 768, limits: "ulimit -n $(ulimit -Hn) && ulimit -v \(4 << 20)")
        try #require(outcome.status == 0 && outcome.lines.count == 2, "\(outcome.output)\(outcome.errorOutput)")
        #expect(Int(outcome.lines[0]) ?? 0 >= 2)
        #expect(outcome.lines[1].hasPrefix("full map ") && outcome.lines[1].contains("'ulimit -v'"))
    }

    @Test("a process that runs out of file descriptors is told which limit to raise", .defaultSettings)
    func descriptors() throws {
        let outcome = try open(1000, heapMiB: 0, limits: "ulimit -n 100")
        #expect(outcome.lines.last?.contains("'ulimit -n'") == true, "\(outcome.output)\(outcome.errorOutput)")
    }

    @Test(
        "a map covers its file, and leaves a quarter of the address space free",
        arguments: 1...4 as ClosedRange<UInt64>
    )
    func sizes(seed: UInt64) {
        var random = SplitMix64(seed: seed)
        func anySize() -> Int { 4096 << Int.random(in: 0...32, using: &random) }
        for _ in 0..<50 {
            var space = AddressSpace(totalBytes: 1 << Int.random(in: 30...48, using: &random), usedBytes: 0, maps: 0)
            for _ in 0..<200 {
                let (wanted, file) = (Bool.random(using: &random) ? AddressSpace.defaultMapBytes : anySize(), anySize())
                let available = space.totalBytes / 4 * 3 - space.usedBytes
                let comment: Comment = "seed \(seed): \(wanted) bytes for a file of \(file) in \(space)"
                guard let size = space.mapSize(wanted: wanted, fileBytes: file) else {
                    #expect(available < max(file, 16 << 20), comment)
                    continue
                }
                #expect(file <= size && size <= min(available, max(wanted, file)) && size % 4096 == 0, comment)
                // Reopening makes room for a store that has filled its map.
                if 2 * file <= min(wanted, available) { #expect(size >= 2 * file, comment) }
                (space.usedBytes, space.maps) = (space.usedBytes + size, space.maps + 1)
            }
        }
    }

    @Test("in 128 TiB, the stores get the documented sizes, and a chosen size is granted") func documented() throws {
        var space = AddressSpace(totalBytes: 128 << 40, usedBytes: 0, maps: 0)
        let sizes = try (0..<1000).map { _ in
            let size = try #require(space.mapSize(wanted: AddressSpace.defaultMapBytes, fileBytes: 0))
            (space.usedBytes, space.maps) = (space.usedBytes + size, space.maps + 1)
            return size
        }
        #expect(sizes.prefix(4).allSatisfy { $0 == 4 << 40 })
        #expect(sizes.allSatisfy { $0 >= 28 << 30 })
        #expect(space.mapSize(wanted: 1 << 40, fileBytes: 0) == 1 << 40)
    }
}
