package import HoldfastPlatform

/// A command for `/bin/sh`, which runs in its own process group.
package struct ShellCommand: Sendable {
    /// The result of a command.
    package struct Outcome: Sendable, Hashable {
        /// How the shell ended.
        package var ending: ChildProcess.Ending
        /// The last non-empty line on the command's standard error, at most ``ShellCommand/lineMax`` bytes.
        package var lastLine: [UInt8]
        /// How many bytes of standard input the command read, including any that it only buffered and never used.
        package var inputRead: Int
    }

    /// The maximum number of bytes that are kept of the last line on the command's standard error.
    package static let lineMax = 1024

    /// The command for the shell.
    package var text: String
    /// All environment variables.
    package var environment: [String: String]
    /// The content of standard input.
    package var input: [UInt8]
    /// Whether the standard error of background processes goes to that of this process; otherwise it is discarded.
    package var showsBackgroundErrors = false

    package init(_ text: String, environment: [String: String], input: [UInt8]) {
        self.text = text
        self.environment = environment
        self.input = input
    }

    /// Runs the command, and returns when its shell has ended.
    ///
    /// Standard input is a pipe, which supplies the complete `input` even if this process ends. Standard output is
    /// inherited; other descriptors are not. If the task is cancelled, every process of the group is killed. Background
    /// processes of the shell continue, also after this process has ended.
    ///
    /// - Parameter errorOutput: Called on a separate thread with the command's output on standard error.
    /// - Returns: The command's result.
    /// - Throws: ``SystemError`` if the command could not be started or monitored.
    package func run(_ errorOutput: @escaping @Sendable ([UInt8]) -> Void = { _ in }) async throws(SystemError)
        -> Outcome
    {
        let stop = try File.pipe("stop")
        let outcome: Result<Outcome, SystemError> = await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                do throws(SystemError) {
                    try startThread(name: "holdfast-command") {
                        continuation.resume(
                            returning: Result { () throws(SystemError) in try run(stop.read, errorOutput) }
                        )
                    }
                } catch {
                    continuation.resume(returning: .failure(error))
                }
            }
        } onCancel: {
            // Wake the command's thread, which kills the process group. One byte always fits into the pipe, so the
            // write cannot block.
            try? stop.write.write([0])
        }
        return try outcome.get()
    }

    // MARK: On the thread that monitors the command

    private func run(_ stop: File, _ errorOutput: ([UInt8]) -> Void) throws(SystemError) -> Outcome {
        let standardInput = try CommandInput(input)
        let (process, standardError) = try start(reading: standardInput.reader)
        var lastLine = LastLine()
        var isStopped = false
        var hasErrors = true
        while true {
            let wanted = [hasErrors ? standardError : nil, isStopped ? nil : stop, process.ended]
            // Without a descriptor for the process, check every 20 ms whether it has ended.
            let ready = try standardInput.feed(untilReadable: wanted, milliseconds: process.ended == nil ? 20 : -1)
            if ready[1], !isStopped {
                isStopped = true
                process.kill()
            }
            if ready[0] { hasErrors = Self.forwardErrorOutput(standardError, &lastLine, errorOutput) }
            guard let ending = try process.poll() else { continue }
            // Read the output that the command wrote before its end. Do not wait for background processes, which can
            // write more.
            var left = 64
            while left > 0, hasErrors, File.wait(toRead: [standardError], milliseconds: 0)[0] {
                hasErrors = Self.forwardErrorOutput(standardError, &lastLine, errorOutput)
                left -= 1
            }
            if hasErrors { drainInBackground(standardError) }
            return Outcome(ending: ending, lastLine: lastLine.bytes, inputRead: try standardInput.bytesRead())
        }
    }

    /// Hands the pipe over to a `cat` process, which drains it until the last background process exits.
    ///
    /// Closing the pipe would kill a background process with SIGPIPE at its next write to standard error.
    private func drainInBackground(_ pipe: File) {
        // A shell redirects a background command's standard input to /dev/null, so pass the pipe as descriptor 3.
        let relay = "exec 3<&0; command -p cat <&3 " + (showsBackgroundErrors ? ">&2 &" : ">/dev/null 2>&1 &")
        _ = try? ChildProcess("/bin/sh", ["-c", relay], environment: [:], standardInput: pipe).wait()
    }

    /// Passes the available standard error output to `errorOutput` and `lastLine`; returns false at end of file.
    private static func forwardErrorOutput(_ file: File, _ lastLine: inout LastLine, _ errorOutput: ([UInt8]) -> Void)
        -> Bool
    {
        guard let bytes = try? file.read(atMost: 16 << 10), !bytes.isEmpty else { return false }
        lastLine.append(bytes)
        errorOutput(bytes)
        return true
    }

    private func start(reading standardInput: File) throws(SystemError) -> (process: ChildProcess, standardError: File)
    {
        let standardError = try File.pipe("standard error")
        let process = try ChildProcess(
            "/bin/sh",
            ["-c", text],
            environment: environment,
            standardInput: standardInput,
            standardError: standardError.write
        )
        return (process, standardError.read)
    }
}

/// The last non-empty line of a stream.
private struct LastLine {
    private var whole: [UInt8] = []
    private var begun: [UInt8] = []

    var bytes: [UInt8] { begun.isEmpty ? whole : begun }

    mutating func append(_ chunk: [UInt8]) {
        for byte in chunk {
            if byte == UInt8(ascii: "\n") || byte == UInt8(ascii: "\r") {
                if !begun.isEmpty { whole = begun }
                begun.removeAll(keepingCapacity: true)
            } else if begun.count < ShellCommand.lineMax {
                begun.append(byte)
            }
        }
    }
}
