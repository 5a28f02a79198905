import Foundation
import HoldfastTesting

/// The changes without a sync that remain after a power loss.
enum Remainder: String, CaseIterable {
    /// No change.
    case none
    /// All changes.
    case all
    /// Any of the writes, each completely or not at all.
    case writes
    /// Any of the sectors.
    case sectors
    /// All changes but one.
    case allButOne
    /// Only one change.
    case one
    /// The changes before a random moment; the write at that moment is torn between sectors.
    case before
}

/// The contents of a disk after a power loss.
struct DiskImage {
    /// The contents of the files, by their paths below the root.
    var files: [String: [UInt8]] = [:]
    var directories: [String] = []

    /// Writes the image to a directory, which it creates.
    func write(to path: String) throws {
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
        for directory in directories.sorted() {
            try FileManager.default.createDirectory(atPath: path + directory, withIntermediateDirectories: true)
        }
        for (name, bytes) in files { try Data(bytes).write(to: URL(fileURLWithPath: path + name)) }
    }
}

extension Disk {
    /// One of the images that a power loss at this point can leave.
    ///
    /// `torn` names a write of which any 8-byte words may be missing, which is worse than what a disk does with a
    /// sector.
    func image(_ remainder: Remainder, torn: Int? = nil, _ random: inout SplitMix64) -> DiskImage {
        let moments = files.flatMap { $0.pending.map(\.event) } + directories.values.flatMap { $0.pending.map(\.event) }
        let moment = moments.sorted().randomElement(using: &random) ?? 0
        var image = DiskImage()
        add(root, as: root, remainder: remainder, moment: moment, torn: torn, to: &image, using: &random)
        return image
    }

    private func add(
        _ key: String,
        as path: String,
        remainder: Remainder,
        moment: Int,
        torn: Int?,
        to image: inout DiskImage,
        using random: inout SplitMix64
    ) {
        guard let directory = directories[key] else { return }
        var names = directory.names
        for pending in Self.prefix(directory.pending, by: \.event, remainder: remainder, moment: moment, using: &random)
        {
            Self.apply(pending.change, &names)
        }
        for (name, node) in names.sorted(by: { $0.key < $1.key }) {
            let child = "\(path)/\(name)"
            switch node {
            case .directory(let childKey):
                image.directories.append(String(child.dropFirst(root.count)))
                add(childKey, as: child, remainder: remainder, moment: moment, torn: torn, to: &image, using: &random)
            case .file(let number):
                image.files[String(child.dropFirst(root.count))] = bytes(
                    of: files[number],
                    remainder: remainder,
                    moment: moment,
                    torn: torn,
                    using: &random
                )
            }
        }
    }

    /// The part of some ordered changes that remains.
    private static func prefix<Element>(
        _ all: [Element],
        by event: (Element) -> Int,
        remainder: Remainder,
        moment: Int,
        using random: inout SplitMix64
    ) -> ArraySlice<Element> {
        switch remainder {
        case .none: []
        case .all, .allButOne: all[...]
        case .before: all.prefix { event($0) <= moment }
        case .writes, .sectors, .one: all.prefix(Int.random(in: 0...all.count, using: &random))
        }
    }

    private func bytes(
        of file: File,
        remainder: Remainder,
        moment: Int,
        torn: Int?,
        using random: inout SplitMix64
    ) -> [UInt8] {
        var bytes = file.bytes
        // The sizes that the file has had, in order.
        var size = bytes.count
        var sizes: [(event: Int, size: Int, isCut: Bool)] = []
        for pending in file.pending {
            switch pending.change {
            case .write(let offset, let written):
                if offset + written.count > size { sizes.append((pending.event, offset + written.count, false)) }
                size = max(size, offset + written.count)
            case .truncate(let to):
                sizes.append((pending.event, to, true))
                size = to
            case .allocate(let end):
                if end > size { sizes.append((pending.event, end, false)) }
                size = max(size, end)
            }
        }
        let happened = Self.prefix(sizes, by: \.event, remainder: remainder, moment: moment, using: &random)
        var final = happened.last?.size ?? bytes.count
        let cuts = Set(happened.filter(\.isCut).map(\.event))
        for pending in file.pending {
            switch pending.change {
            case .truncate(let to): if cuts.contains(pending.event) { Self.resize(&bytes, to) }
            case .allocate: break
            case .write(let offset, let written):
                if pending.isCertain { final = max(final, offset + written.count) }
                if pending.event == torn {
                    Self.tear(at: offset, written: written, into: &bytes, unit: 8, using: &random) {
                        Bool.random(using: &$0)
                    }
                } else if pending.isCertain {
                    Self.apply(pending.change, &bytes)
                } else {
                    add(
                        event: pending.event,
                        offset: offset,
                        written: written,
                        remainder: remainder,
                        moment: moment,
                        to: &bytes,
                        using: &random
                    )
                }
            }
        }
        Self.resize(&bytes, final)
        return bytes
    }

    private func add(
        event: Int,
        offset: Int,
        written: ArraySlice<UInt8>,
        remainder: Remainder,
        moment: Int,
        to bytes: inout [UInt8],
        using random: inout SplitMix64
    ) {
        let isWhole: Bool
        switch remainder {
        case .none: return
        case .all: isWhole = true
        case .writes: isWhole = Bool.random(using: &random)
        case .sectors:
            return Self.tear(at: offset, written: written, into: &bytes, unit: Self.sector, using: &random) {
                Bool.random(using: &$0)
            }
        case .allButOne: isWhole = event != moment
        case .one: isWhole = event == moment
        case .before:
            guard event == moment else {
                isWhole = event < moment
                break
            }
            return Self.tear(at: offset, written: written, into: &bytes, unit: Self.sector, using: &random) {
                Bool.random(using: &$0)
            }
        }
        if isWhole { Self.apply(.write(offset: offset, written), &bytes) }
    }

    /// Splits a write at multiples of `unit` bytes, and writes some of the pieces.
    private static func tear(
        at offset: Int,
        written: ArraySlice<UInt8>,
        into bytes: inout [UInt8],
        unit: Int,
        using random: inout SplitMix64,
        keeps: (inout SplitMix64) -> Bool
    ) {
        var start = offset
        while start < offset + written.count {
            let end = min(start / unit * unit + unit, offset + written.count)
            if keeps(&random) {
                let from = written.startIndex + start - offset
                apply(.write(offset: start, written[from..<(from + end - start)]), &bytes)
            }
            start = end
        }
    }
}
