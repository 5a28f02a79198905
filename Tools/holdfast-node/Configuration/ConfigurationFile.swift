#if Server
import Dispatch
import HoldfastCore
import HoldfastPlatform
import HoldfastServerAPI
import HoldfastServerCore
import HoldfastTextFormats
import Logging

/// The file of `--config`, whose valid changes apply while the node runs.
final class ConfigurationFile: Sendable {
    /// The receivers from the command line, merged with those from the last valid version of the file.
    let receivers: Receivers
    /// The environment variables that the file used when it was first read.
    let variables: Set<String>
    private let reader: ConfigurationReader?
    private let state: Lock<(deployment: Declaration?, problem: String?, isReloadRequested: Bool)>

    /// Reads the file at `path`, if one is given, and merges its settings with those `given` on the command line.
    init(_ path: String?, beside given: Settings) throws(Failure) {
        var reader = path.map { ConfigurationReader(path: $0, given: given) }
        var settings = given
        if let text = try reader?.text().get(), let merged = try reader?.settings(in: text) { settings = merged }
        (self.reader, receivers, variables) = (reader, Receivers(settings.receivers), settings.variables)
        state = Lock((settings.deployment, nil, false))
    }

    /// The deployment to create if there is none.
    var deployment: Declaration? { state.withLock { $0.deployment } }

    /// The error of the last reload; nil if the file is valid and applied.
    var problem: String? { state.withLock { $0.problem } }

    /// Makes the next poll apply the file as it is then, and log the result even if nothing has changed.
    func requestReload() { state.withLock { $0.isReloadRequested = true } }

    /// Polls the file and applies each valid change, until the task is cancelled.
    func watchFile(_ logger: Logger) async throws {
        guard let reader else { return }
        // Reading and parsing block, and the cooperative pool of a small container has only one thread.
        let queue = DispatchQueue(label: "holdfast.configuration")
        try await withTaskExecutorPreference(ClosureExecutor { queue.async(execute: $0) }) {
            var (reader, last) = (reader, reader.text())
            while true {
                try await Task.sleep(for: .milliseconds(500))
                let isRequested = state.withLock { exchange(&$0.isReloadRequested, with: false) }
                let now = reader.text()
                // An editor may be writing the file, and a partial file can be valid. So wait until two reads agree.
                guard exchange(&last, with: now) == now || isRequested else { continue }
                apply(Result { () throws(Failure) in try reader.settings(in: try now.get()) }, isRequested, logger)
            }
        }
    }

    private func apply(_ result: Result<Settings, Failure>, _ isRequested: Bool, _ logger: Logger) {
        switch result {
        case .success(let new):
            let isNews =
                isRequested || new.receivers != receivers.current || new.deployment != deployment || problem != nil
            receivers.current = new.receivers
            state.withLock { ($0.deployment, $0.problem) = (new.deployment, nil) }
            guard isNews else { return }
            logger.notice("Reloaded the configuration file", metadata: ["holdfast.path": "\(reader?.path ?? "")"])
        case .failure(let failure):
            let text = failure.message + " The node keeps its old configuration."
            guard state.withLock({ exchange(&$0.problem, with: text) }) != text || isRequested else { return }
            logger.error("The configuration file is invalid", metadata: ["holdfast.error": "\(text)"])
        }
    }
}

/// Turns the file into settings, and runs the parser only for a text that has changed.
///
/// The settings are checked each time, because they depend on the other files that they name.
private struct ConfigurationReader: Sendable {
    let path: String
    let given: Settings
    var parsed: (text: String, document: Result<JSON, Failure>)?
    var located: (key: [String], line: Int?)?

    func text() -> Result<String, Failure> {
        Result { () throws(TextFile.Fault) in try TextFile(reading: path, of: FileSetting("the configuration")).text }
            .mapError { Failure(.usage, "\($0).") }
    }

    mutating func settings(in text: String) throws(Failure) -> Settings {
        let document = try document(text).get()
        do throws(Settings.Mistake) {
            return try given.adding(document, in: FileSystem.parent(of: path))
        } catch {
            if located?.key != error.path { located = (error.path, TOMLProcess.line(of: error.path, in: text)) }
            throw invalid(located?.line, error.text)
        }
    }

    private mutating func document(_ text: String) -> Result<JSON, Failure> {
        if let parsed, parsed.text.utf8.elementsEqual(text.utf8) { return parsed.document }
        let document: Result<JSON, Failure>
        do throws(TOMLProcess.Failure) {
            document = .success(try TOMLProcess.parse(text))
        } catch {
            switch error {
            case .syntax(let line):
                let rule =
                    "define each key once, as key = \"value\" with straight quotes and plain spaces, and begin comments with #"
                document = .failure(invalid(line, "it is not valid TOML; \(rule)"))
            case .unavailable(let reason):
                return .failure(Failure(.inUse, "The configuration file '\(path)' was not read: \(reason)."))
            }
        }
        (parsed, located) = ((text, document), nil)
        return document
    }

    private func invalid(_ line: Int?, _ cause: String) -> Failure {
        let (place, period) = (line.map { " in line \($0)" } ?? "", cause.hasSuffix(".") ? "" : ".")
        return Failure(.usage, "The configuration file '\(path)' is invalid\(place): \(cause)\(period)")
    }
}
#endif
