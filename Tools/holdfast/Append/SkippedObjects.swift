import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

/// Reports skipped lines on standard error with their reasons, and can save their text to a file.
///
/// Successive lines with the same reason are reported together, so that a file of the wrong kind does not fill the
/// terminal.
struct SkippedObjects {
    /// The `--rejected` file, which gets the skipped input verbatim, so that it can be corrected and appended again.
    private let rejected: File?
    private(set) var count: UInt64 = 0
    /// The reason and number of the last skipped line, and the unreported consecutive lines that share that reason.
    private var reason = ""
    private var last: UInt64 = 0
    private var unreported: ClosedRange<UInt64>?

    /// Opens the `--rejected` file at `path`, if one is given; throws if the file is not empty.
    init(savingTo path: String?) throws {
        rejected = try path.map { path in try Self.saving { try File(appendingTo: path) } }
        guard let path, let rejected else { return }
        let size = try Self.saving { try rejected.size() }
        guard size == 0 else {
            throw Failure(
                .alreadyExists,
                "'\(path)' already has \(size) bytes, perhaps from an earlier run. Name another file for --rejected, "
                    + "or move that one away. Nothing was queued."
            )
        }
    }

    private static func saving<Value>(_ body: () throws -> Value) throws -> Value {
        do {
            return try body()
        } catch let error as SystemError {
            throw Failure(.ioFailed, "Skipped lines cannot be saved to the --rejected file: \(error.description).")
        }
    }

    mutating func add(_ object: InputObject, _ fault: MalformedLine) throws {
        if let rejected, !object.text.isEmpty {
            // Write the object and its newline in one system call, because the process can be killed at any time.
            let text = Array(object.text) + (object.hasRest ? [] : [UInt8(ascii: "\n")])
            try Self.saving { try rejected.write(text) }
        }
        guard !object.isRest else { return }
        count += 1
        let line = object.line + fault.line
        if object.isAlone, fault.reason == reason, line == last + 1 {
            unreported = (unreported?.lowerBound ?? line)...line
        } else {
            report()
            let lines = object.text.count { $0 == UInt8(ascii: "\n") }
            let extent = lines > 0 ? " Skipped lines \(object.line) to \(object.line + UInt64(lines))." : ""
            errorOutput("holdfast: \(object.place(line: fault.line).name) is skipped: \(fault.reason).\(extent)")
        }
        (reason, last) = (object.isAlone ? fault.reason : "", line)
    }

    mutating func report() {
        guard let lines = unreported else { return }
        unreported = nil
        let those =
            lines.count == 1 ? "Line \(lines.lowerBound) is" : "Lines \(lines.lowerBound) to \(lines.upperBound) are"
        errorOutput("holdfast: \(those) skipped for the same reason.")
    }

    /// Reports how many lines were skipped, and syncs the `--rejected` file.
    mutating func end() throws {
        report()
        try Self.saving { _ = try rejected?.syncIfSupported() }
        guard count > 0 else { return }
        errorOutput("holdfast: \(counted(count, "malformed line was", "malformed lines were")) skipped.")
    }
}

extension File {
    /// Syncs the file; returns false if it does not support fsync, as with a pipe, a terminal or a device.
    func syncIfSupported() throws(SystemError) -> Bool {
        do throws(SystemError) {
            try sync()
            return true
        } catch {
            let invalid: CInt = 22
            guard error.number == invalid else { throw error }
            return false
        }
    }
}
