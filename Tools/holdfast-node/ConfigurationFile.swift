#if Server
import ArgumentParser
import HTTPTransport
import Logging
import Platform
import RegionFailover
import ServerAPI
import TOMLKit
import TextFormats

/// The file of `--config`, which has a table `[regions.NAME]` for each receiver.
final class ConfigurationFile: Sendable {
    private typealias Fault = TextFile.Fault

    private static var files: [String: WritableKeyPath<Receiver, String?>] {
        [
            "headers-file": \.headersPath, "authority": \.tls.authorityPath, "certificate": \.tls.certificatePath,
            "key": \.tls.privateKeyPath,
        ]
    }

    /// The receivers from the command line, merged with those from the last valid version of the file.
    let receivers: Receivers
    private let path: String?
    private let given: [RegionID: Receiver]
    private let fault = Lock<String?>(nil)

    /// Reads the file at `path`, if one is given, and merges its receivers with those `given` on the command line.
    init(_ path: String?, beside given: [RegionID: Receiver]) throws {
        (self.path, self.given, receivers) = (path, given, Receivers(given))
        guard let path else { return }
        do throws(Fault) { receivers.current = try read(path) } catch {
            throw ValidationError(Self.message(error, path))
        }
    }

    /// The error of the last reload; nil if the file is valid and applied.
    var problem: String? { fault.withLock { $0 } }

    /// Polls the file and applies each valid change, until the task is cancelled.
    func follow(_ logger: Logger) async throws {
        guard let path else { return }
        var last = Result<[RegionID: Receiver], Fault>.success(receivers.current)
        while true {
            try await Task.sleep(for: .milliseconds(500))
            let now = Result { () throws(Fault) in try read(path) }
            defer { last = now }
            // An editor may be writing the file, and a partial file can be valid. So wait until two reads agree.
            guard now == last else { continue }
            switch now {
            case .success(let new):
                guard new != receivers.current || problem != nil else { continue }
                receivers.current = new
                fault.withLock { $0 = nil }
                logger.notice("Reloaded the configuration file", metadata: ["holdfast.path": "\(path)"])
            case .failure(let error):
                let text = Self.message(error, path) + " The node keeps its old configuration."
                guard fault.withLock({ exchange(&$0, with: text) }) != text else { continue }
                logger.error("The configuration file is invalid", metadata: ["holdfast.error": "\(text)"])
            }
        }
    }

    private static func message(_ fault: Fault, _ path: String) -> String {
        printable("The file '\(path)' of --config is invalid: \(fault).")
    }

    // MARK: Parsing

    private func read(_ path: String) throws(Fault) -> [RegionID: Receiver] {
        let text = try TextFile(reading: path).text
        // The parser would silently ignore everything after a NUL byte.
        guard !text.utf8.contains(0) else { throw Fault("it contains a NUL byte") }
        let document: TOMLTable
        do {
            document = try TOMLTable(string: text)
        } catch {
            // The parser's own message is not shown, because it can quote a secret from the file.
            let place = (error as? TOMLParseError).map {
                " in line \($0.source.begin.line), column \($0.source.begin.column)"
            }
            throw Fault("it has a TOML syntax error\(place ?? "")")
        }
        if let other = document.keys.first(where: { $0 != "regions" }) {
            throw Fault("the key '\(other)' is unknown; write a table [regions.NAME] for each region")
        }
        guard let value = document["regions"] else { return given }
        guard let regions = value.table else { throw Fault("'regions' is not a table; write [regions.NAME]") }
        var all = given
        for name in regions.keys {
            guard let region = RegionID(utf8: name.utf8), let table = regions[name]?.table else {
                throw Fault(
                    """
                    'regions.\(name)' must be a table whose name is a region name: 1 to 63 characters from A-Z a-z \
                    0-9 . _ -
                    """
                )
            }
            guard given[region] == nil else {
                throw Fault("region '\(name)' is also given with --region; define it in only one place")
            }
            do throws(Fault) {
                all[region] = try Self.receiver(table, in: FileSystem.parent(of: path))
            } catch {
                throw Fault("in [regions.\(name)], \(error)")
            }
        }
        return all
    }

    /// Parses one `[regions.NAME]` table, and resolves relative file paths in it against `directory`.
    private static func receiver(_ table: TOMLTable, in directory: String) throws(Fault) -> Receiver {
        guard let url = table["url"]?.string else { throw Fault("'url' is missing or not a string") }
        var receiver: Receiver
        do throws(HTTPAddress.Fault) { receiver = Receiver(try HTTPAddress(url)) } catch {
            throw Fault("'url' cannot be used: \(error)")
        }
        for key in table.keys where key != "url" && key != "headers" {
            guard let property = files[key] else {
                throw Fault(
                    """
                    the key '\(key)' is unknown; valid keys are url, headers, \
                    \(files.keys.sorted().joined(separator: ", "))
                    """
                )
            }
            guard let file = table[key]?.string else { throw Fault("'\(key)' is not a string") }
            receiver[keyPath: property] = file.hasPrefix("/") ? file : "\(directory)/\(file)"
        }
        if let value = table["headers"] {
            guard let headers = value.table else {
                throw Fault("'headers' must be a table; to read headers from a file, use 'headers-file'")
            }
            for name in headers.keys {
                guard let text = headers[name]?.string, HTTPHeader.isValid(name, text) else {
                    throw Fault("each entry of 'headers' must be a valid HTTP header with a string value")
                }
                receiver.headers[name] = text
            }
        }
        try receiver.checkFiles()
        return receiver
    }
}
#endif
