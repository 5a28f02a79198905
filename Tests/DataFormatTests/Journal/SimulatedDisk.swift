import Glibc
import HoldfastBytes
import HoldfastJournal
import HoldfastPlatform
import HoldfastTesting

/// A disk whose power fails at a given call: this call and all later ones throw, unless the disk comes back.
///
/// Any of the sectors that were written since the last sync may be on the disk.
final class SimulatedDisk: JournalDisk {
    private struct State {
        var files: [[UInt8]] = []
        /// Sectors that were written and not synced.
        var unsynced: [(file: Int, offset: Int, bytes: [UInt8])] = []
        var callsLeft: Int
        /// A file whose creation was interrupted.
        var unmade: [UInt8]?
        var violation: String?
    }
    private let state: Lock<State>
    private let comesBack: Bool

    init(calls: Int, comesBack: Bool = false) {
        state = Lock(State(callsLeft: calls))
        self.comesBack = comesBack
    }

    /// A request of the journal that relies on more than a disk promises; nil if there was none.
    var violation: String? { state.withLock(\.violation) }

    static let powerCut = SystemError(call: "power", number: EIO, path: "disk")

    func makeFile(_ index: Int, header: Span<UInt8>, size: Int) throws(SystemError) {
        let file = header.array + [UInt8](repeating: 0, count: size - header.count)
        try call { state in
            state.files.append(file)
        } without: { state in
            state.unmade = file
        }
    }

    func write(_ bytes: Span<UInt8>, to file: Int, at offset: Int) throws(SystemError) {
        let sectors = stride(from: 0, to: bytes.count, by: 512).map {
            (file: file, offset: offset + $0, bytes: bytes.extracting($0..<$0 + 512).array)
        }
        let isAligned = bytes.count % 4096 == 0 && offset % 4096 == 0
        try call { state in
            if !state.unsynced.isEmpty { state.violation = "a write before the last one was synced" }
            if !isAligned { state.violation = "\(bytes.count) bytes at \(offset)" }
            state.unsynced += sectors
        } without: { state in
            state.unsynced += sectors
        }
    }

    func sync(_ file: Int) throws(SystemError) {
        try call { state in
            for sector in state.unsynced where sector.file == file { Self.put(sector, &state.files) }
            state.unsynced.removeAll { $0.file == file }
        } without: { _ in
        }
    }

    var hasLostFile: Bool { false }

    private func call(_ body: (inout State) -> Void, without: (inout State) -> Void) throws(SystemError) {
        let isOn = state.withLock { state in
            state.callsLeft -= 1
            let isOn = state.callsLeft >= 0 || state.callsLeft < -1 && comesBack
            if isOn { body(&state) }
            if state.callsLeft == -1 { without(&state) }
            return isOn
        }
        if !isOn { throw Self.powerCut }
    }

    private static func put(_ sector: (file: Int, offset: Int, bytes: [UInt8]), _ files: inout [[UInt8]]) {
        files[sector.file].replaceSubrange(sector.offset..<sector.offset + 512, with: sector.bytes)
    }

    /// Writes the files as the power cut may leave them, with each unsynced sector for which `survives` returns true.
    func leave(in directory: String, _ survives: () -> Bool) throws {
        let files = state.withLock { state in
            var files = state.files
            for sector in state.unsynced where survives() { Self.put(sector, &files) }
            if let unmade = state.unmade, survives() { files.append(unmade) }
            return files
        }
        for (index, bytes) in files.enumerated() { try writeFile("\(directory)/journal.\(index)", bytes) }
    }
}
