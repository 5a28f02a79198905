#if Server
import ArgumentParser
import HTTPTransport
import HoldfastCore
import HoldfastServerAPI
import HoldfastTextFormats

/// The options that say how the node reaches the regions.
struct RegionOptions: ParsableArguments {
    @Option(
        name: .customLong("region"),
        help: ArgumentHelp("A region and the URL to which its batches are posted.", valueName: "name=url")
    )
    var urls: [String] = []
    @Option(
        name: .customLong("region-headers"),
        help: ArgumentHelp(
            "A file of extra HTTP headers for a region, such as a token, with one 'Name: value' per line.",
            valueName: "name=file"
        )
    )
    var headers: [String] = []
    @Option(
        name: .customLong("region-authority"),
        help: ArgumentHelp(
            """
            The PEM file of the certificate authority that signed a region's certificate (default: SSL_CERT_FILE, \
            or the system's trust store).
            """,
            valueName: "name=file"
        )
    )
    var authorities: [String] = []
    @Option(
        name: .customLong("region-certificate"),
        help: ArgumentHelp("The PEM file of the client certificate for a region.", valueName: "name=file")
    )
    var certificates: [String] = []
    @Option(
        name: .customLong("region-key"),
        help: ArgumentHelp("The PEM file of the private key (default: the certificate's file).", valueName: "name=file")
    )
    var keys: [String] = []

    /// The settings of these options, with the deployment of the comma-separated `regions` if they are given.
    func settings(declaring regions: String?) throws -> Settings {
        var settings = Settings()
        settings.receivers = try receivers()
        guard let names = regions?.split(separator: ",").map(\.trimmingWhitespace) else { return settings }
        do throws(Settings.Mistake) {
            let fields: JSONFields = ["local": names.first ?? "", "regions": names]
            settings.deployment = try Settings.deployment(fields.json, written: fields.json)
        } catch {
            throw ValidationError("--deployment is invalid: \(printable(error.text))")
        }
        return settings
    }

    /// The receiver of each region; throws if an option or a file is invalid.
    private func receivers() throws -> [RegionID: Receiver] {
        var receivers: [RegionID: Receiver] = [:]
        for (region, url) in try Self.byRegion(urls, "--region", "eu=http://127.0.0.1:9001/writes") {
            do throws(HTTPAddress.Fault) {
                receivers[region] = Receiver(try HTTPAddress(url))
            } catch {
                throw ValidationError("The --region URL for region '\(region)' is invalid: \(error).")
            }
        }
        let files: [(String, [String], WritableKeyPath<Receiver, String?>)] = [
            ("--region-headers", headers, \.headersPath), ("--region-authority", authorities, \.tls.authorityPath),
            ("--region-certificate", certificates, \.tls.certificatePath), ("--region-key", keys, \.tls.privateKeyPath),
        ]
        for (option, values, property) in files {
            for (region, path) in try Self.byRegion(values, option, "eu=FILE") {
                guard receivers[region] != nil else {
                    throw ValidationError("\(option) refers to region '\(region)', which has no --region option.")
                }
                receivers[region]?[keyPath: property] = path
            }
        }
        for (region, receiver) in receivers {
            do throws(TextFile.Fault) {
                try receiver.checkFiles()
            } catch {
                throw ValidationError("Region '\(region)': \(error).")
            }
        }
        return receivers
    }

    /// Parses the values of an option of the form `NAME=VALUE`.
    private static func byRegion(_ texts: [String], _ option: String, _ example: String) throws -> [RegionID: String] {
        var values: [RegionID: String] = [:]
        for text in texts {
            let parts = text.split(separator: "=", maxSplits: 1)
            // The message does not repeat the text, which can contain a password.
            guard parts.count == 2, let region = RegionID(utf8: parts[0].trimmingWhitespace.utf8) else {
                throw ValidationError(
                    "\(option) takes a region name, '=' and a value, such as \(example)."
                )
            }
            guard values.updateValue(String(parts[1]), forKey: region).map({ $0 == parts[1] }) ?? true else {
                throw ValidationError("\(option) is given twice for region '\(region)'. Give it once.")
            }
        }
        return values
    }
}
#endif
