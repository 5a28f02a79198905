import Glibc
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

/// Saves input that `append` has not queued to a file, because it may be the only copy of those writes.
///
/// The file is created with the first object, in `TMPDIR`, or in `/var/tmp` since that survives a reboot.
final class UnqueuedInput {
    /// The time and size limits on saving the rest of a pipe, whose producer may never close it.
    ///
    /// They do not apply while waiting for a pipe that carries exported queue entries.
    private static let (waitMilliseconds, restBytesMax): (Int64, Int64) = (2000, 64 << 20)

    private var file: File?
    private var buffer: [UInt8] = []
    private var failure: SystemError?
    private(set) var count: UInt64 = 0
    /// Whether the input continued beyond the part that was saved.
    private var isTruncated = false

    func add(_ object: InputObject) {
        guard !object.text.isEmpty else { return }
        if !object.isRest { count += 1 }
        write(object.text)
        if !object.hasRest { write([UInt8(ascii: "\n")]) }
    }

    /// Saves the rest of a pipe.
    ///
    /// `drain` removes entries as soon as the next program in the pipeline has read them, and an intermediate filter
    /// can buffer them for a long time. The pipe may then hold the only copy, so input that contains queue entries is
    /// read to its end.
    ///
    /// `hasEntries`: Whether the objects read so far were queue entries.
    /// `waits`: Whether to wait for more input; false if the producer is waiting for an acknowledgement.
    func addRest(of source: inout ObjectReader, hasEntries: Bool, waits: Bool) {
        let end = System.elapsedMilliseconds + Self.waitMilliseconds
        let bytesEnd = source.bytesRead + Self.restBytesMax
        var hasEntries = hasEntries
        while true {
            write(source.takeUndecoded()[...])
            while let object = source.nextBuffered() {
                hasEntries = hasEntries || count < 16 && (try? WriteFields(object))?.position != nil
                add(object)
            }
            guard !source.isAtEnd else { return }
            let isReadable = source.isReadable(within: waits ? 50 : 0)
            let isWithinLimits = System.elapsedMilliseconds < end && source.bytesRead < bytesEnd
            guard failure == nil, waits ? hasEntries || isWithinLimits : isReadable && isWithinLimits else {
                isTruncated = true
                source.truncate()
                continue
            }
            guard isReadable else { continue }
            do throws(Failure) {
                try source.readPiece()
            } catch {
                // `damaged` means that the input is not text: keep reading, and save its raw bytes. Stop after any
                // other read error.
                if error.status != .damaged { source.truncate() }
            }
        }
    }

    private func write(_ bytes: ArraySlice<UInt8>) {
        buffer += bytes
        if buffer.count >= 256 << 10 { flush() }
    }

    private func flush() {
        defer { buffer.removeAll(keepingCapacity: true) }
        guard failure == nil, !buffer.isEmpty else { return }
        do throws(SystemError) {
            if file == nil { file = try Self.create() }
            try file?.write(buffer)
        } catch {
            failure = error
        }
    }

    private static func create() throws(SystemError) -> File {
        let name = "/holdfast-unqueued-\(String(UInt64.random(in: 1 << 44..<1 << 48), radix: 16)).jsonl"
        let flags = O_WRONLY | O_CREAT | O_EXCL
        for directory in [System.variable("TMPDIR") ?? "", "/var/tmp", "."] where !directory.isEmpty {
            if let file = try? File(directory + name, flags) { return file }
        }
        return try File("/tmp" + name, flags)
    }

    /// Deletes the file of saved input; call this only if the writes in it are safe elsewhere.
    func discard() {
        if let file { try? FileSystem.remove(file.path) }
        (file, buffer, failure, count) = (nil, [], nil, 0)
    }

    /// Syncs the file, and adds its path to the failure report.
    ///
    /// - Returns: The path of the file; nil if there was nothing to save, or if saving failed.
    @discardableResult
    func finish(reportingIn report: inout Failure) -> String? {
        flush()
        do throws(SystemError) {
            if let failure { throw failure }
            guard let file else { return nil }
            try file.sync()
            // Ignore a failure to sync the directory: that needs read permission, which this user may not have.
            try? FileSystem.syncDirectory(FileSystem.parent(of: file.path))
            let rest = isTruncated ? " The input had not ended, and the rest of it was not read." : ""
            report.append(
                "The input that was not queued is saved in '\(file.path)'.\(rest)",
                [("saved", file.path.json)]
            )
            return file.path
        } catch {
            let part = file.map { " Only a part is in '\($0.path)'." } ?? ""
            report.append("The input that was not queued could not be saved: \(error.description).\(part)")
            return nil
        }
    }
}
