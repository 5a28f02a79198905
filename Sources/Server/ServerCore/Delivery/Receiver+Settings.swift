internal import HTTPTransport
package import HoldfastTextFormats

/// A setting that cannot be used.
package struct SettingMistake: Error, Equatable {
    /// The components of the key, by which its line is found.
    package var path: [String]
    /// The cause, which quotes no URL and no header, because they can be secret.
    package var text: String

    package init(_ path: [String], _ text: String) { (self.path, self.text) = (path, text) }
}

extension Receiver {
    private typealias FileKey = (
        name: String, path: WritableKeyPath<Receiver, String?>, setting: WritableKeyPath<Receiver, FileSetting>
    )

    /// The keys that name files.
    private static var files: [FileKey] {
        [
            ("authority", \.tls.authorityPath, \.tls.settings.authority),
            ("certificate", \.tls.certificatePath, \.tls.settings.certificate),
            ("headers-file", \.headersPath, \.headersSetting), ("key", \.tls.privateKeyPath, \.tls.settings.key),
        ]
    }

    /// The keys of a receiver, in the node's configuration file and in the options of the C library.
    package static var settingKeys: [String] { ["url", "headers"] + files.map(\.name) }

    /// Parses the table at `path`, whose files are relative to `directory`.
    ///
    /// `written` is the same table before its variables were expanded.
    package static func parse(_ fields: [String: JSON], written: JSON, at path: [String], in directory: String)
        throws(SettingMistake) -> Receiver
    {
        func string(_ key: String) throws(SettingMistake) -> String? {
            guard let value = fields[key] else { return nil }
            guard let text = value.stringValue else {
                throw SettingMistake(path + [key], "'\(key)' must be text in quotes")
            }
            return text
        }
        func unexpanded(_ key: String) -> String? {
            written.members?[key].flatMap { $0 == fields[key] ? nil : $0.stringValue }
        }
        guard let url = try string("url") else {
            throw SettingMistake(path, "[\(path.joined(separator: "."))] has no 'url'")
        }
        var receiver: Receiver
        do throws(HTTPAddress.Fault) { receiver = Receiver(try HTTPAddress(url)) } catch {
            throw SettingMistake(path + ["url"], "'url' cannot be used: \(error)")
        }
        receiver.address.written = unexpanded("url")
        for file in files {
            receiver[keyPath: file.path] = try string(file.name).map { $0.hasPrefix("/") ? $0 : "\(directory)/\($0)" }
            receiver[keyPath: file.setting] = FileSetting("the setting '\(file.name)'", written: unexpanded(file.name))
        }
        guard case .object(let headers) = fields["headers"] ?? .object([]) else {
            throw SettingMistake(
                path + ["headers"],
                "'headers' must be a table; for a file of headers, use 'headers-file'"
            )
        }
        for (name, value) in headers {
            guard let text = value.stringValue, HTTPHeader.isValid(name, text) else {
                throw SettingMistake(path + ["headers", name], "a header must have a valid name, and one line of text")
            }
            receiver.headers[name] = text
        }
        do throws(TextFile.Fault) { try receiver.checkFiles() } catch {
            let named = files.filter { error.description.contains(receiver[keyPath: $0.setting].name) }
            throw SettingMistake(path + named.map(\.name).prefix(1), error.description)
        }
        return receiver
    }
}
