internal import HTTPTransport
internal import HoldfastCore
private import HoldfastPlatform
internal import HoldfastServerCore
internal import HoldfastTextFormats
internal import Logging

/// The options of `holdfast_open`, which holdfast.h describes.
struct MemberOptions: Sendable {
    let path: String
    let cluster: [UInt8]
    let name: String
    let heartbeat: RegionID?
    let logLevel: Logger.Level
    private(set) var sinks: [RegionID: Receiver] = [:]
    /// The controller from which an outbox takes its leases, and this member's region there.
    let controller: (address: Receiver, region: RegionID)?

    private static let keys = ["path", "cluster", "name", "sinks", "controller", "heartbeat", "logLevel"]

    init(parsing text: String) throws(HoldfastError) {
        do throws(JSONError) {
            self = try Self(try Self.object(try JSON(parsing: Array(text.utf8)), "the text", keys: Self.keys))
        } catch {
            throw HoldfastError(
                code: .invalidConfiguration,
                message: "The options are invalid: \(error). Nothing was opened. See holdfast.h."
            )
        }
    }

    private init(_ fields: JSONFields) throws(JSONError) {
        // The host may change its working directory later.
        let directory = FileSystem.realPath(".")
        let given: String = try fields.required("path")
        guard !given.isEmpty, !given.utf8.contains(0) else { throw JSONError("\"path\" is empty, or has a zero byte") }
        path = given.hasPrefix("/") ? given : "\(directory)/\(given)"
        cluster = Array(try fields.required("cluster", String.self).utf8)
        guard (1...64).contains(cluster.count) else { throw JSONError("\"cluster\" must be 1 to 64 bytes long") }
        name = try fields.required("name")
        // The names of members have the syntax of those of regions.
        guard RegionID(utf8: name.utf8) != nil else {
            throw JSONError("\"name\" does not have 1 to 63 characters from A-Z a-z 0-9 . _ -")
        }
        controller = try fields.optional("controller", JSONFields.self).map { (table) throws(JSONError) in
            let address = try Self.receiver(
                table.json,
                "\"controller\"",
                at: ["controller"],
                in: directory,
                otherKeys: ["region"]
            )
            return (address, try table.required("region"))
        }
        heartbeat = try fields.optional("heartbeat") ?? controller?.region
        logLevel = try fields.choice("logLevel", by: \Logger.Level.rawValue) ?? .info
        for (name, sink) in try fields.optional("sinks", JSONFields.self)?.all ?? [] {
            guard let region = RegionID(utf8: name.utf8) else {
                throw JSONError("a key of \"sinks\" is not \(RegionID.form)")
            }
            sinks[region] = try Self.receiver(sink, "the sink '\(name)'", at: ["sinks", name], in: directory)
        }
        if let controller { sinks = try Self.outboxSinks(sinks, of: controller.region, at: controller.address) }
    }

    /// The sinks of the outbox of `region`: the given ones, or else one that leads to its controller.
    private static func outboxSinks(_ given: [RegionID: Receiver], of region: RegionID, at controller: Receiver)
        throws(JSONError) -> [RegionID: Receiver]
    {
        for (name, sink) in given where sink.address.values(of: "except").contains(where: { $0 != region.rawValue }) {
            throw JSONError(
                "the sink '\(name)' names another region in 'except' than \"controller\" does, so that region would "
                    + "miss this one's writes. Use 'except=\(region)', or omit \"sinks\""
            )
        }
        guard given.isEmpty else { return given }
        func route(_ base: String) -> String {
            HTTPAddress.text(of: "append", at: base, parameters: ["except=\(region)"])
        }
        var sink = controller
        do throws(HTTPAddress.Fault) {
            sink.address = try HTTPAddress(route(controller.address.text))
        } catch {
            throw JSONError("the URL of \"controller\" is invalid: \(error)")
        }
        sink.address.written = controller.address.written.map(route)
        return ["controller": sink]
    }

    private static func receiver(
        _ sink: JSON,
        _ what: String,
        at path: [String],
        in directory: String,
        otherKeys: [String] = []
    ) throws(JSONError) -> Receiver {
        let table = sink.stringValue == nil ? sink : .object([("url", sink)])
        let fields = try object(table, what, keys: Receiver.settingKeys + otherKeys)
        let settings = Dictionary(fields.all.filter { !$0.1.isNull }) { first, _ in first }
        do throws(SettingMistake) {
            return try Receiver.parse(settings, written: table, at: path, in: directory)
        } catch {
            throw JSONError("in \(what), \(error.text)")
        }
    }

    private static func object(_ json: JSON, _ what: String, keys: [String]) throws(JSONError) -> JSONFields {
        guard let fields = JSONFields(json: json) else { throw JSONError("\(what) is not a JSON object") }
        for (key, _) in fields.all where !keys.contains(key) {
            throw JSONError("\(what) has the unknown key '\(key)'; the valid keys are \(keys.joined(separator: ", "))")
        }
        return fields
    }
}
