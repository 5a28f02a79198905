package import RegionFailover

extension FailoverEvent: JSONReadable {
    /// The event as JSON, in the format that the subcommands `history`, `simulate` and `snapshot` print.
    package var json: JSON {
        var (replaced, epoch, more): (RegionID?, UInt64?, [(String, JSON)]) = (nil, nil, [])
        switch kind {
        case .promoted(let old, let now, let pending), .switchedOver(let old, let now, let pending):
            (replaced, epoch, more) = (old, now, [("pending", pending.json)])
        case .demoted(let now): epoch = now
        case .replayed(let entries): more = [("replayed", .unsigned(entries))]
        case .readmitted(let forced) where forced: more = [("forced", .bool(true))]
        case .configured(let added, let removed): more = [("added", added.json), ("removed", removed.json)]
        default: break
        }
        let members = JSON.members([
            "event": name.json, "region": region?.json, "replaced": replaced?.json, "atMs": at.json,
            "epoch": epoch?.json,
        ])
        return .object(members + more)
    }

    package static var form: String { "an event" }

    package init?(json: JSON) {
        guard let members = JSONFields(json: json), let kind = try? Self.kind(members),
            let at = try? members.required("atMs", Timestamp.self)
        else { return nil }
        self.init(kind: kind, at: at, region: try? members.optional("region"))
    }

    private static func kind(_ members: JSONFields) throws(JSONError) -> Kind? {
        switch try members.required("event", String.self) {
        case let name where name == "promoted" || name == "switchedOver":
            let kind = name == "promoted" ? Kind.promoted : Kind.switchedOver
            return kind(
                try members.required("replaced"),
                try members.required("epoch"),
                try members.required("pending")
            )
        case "demoted": return .demoted(epoch: try members.required("epoch"))
        case "replayed": return .replayed(entries: try members.required("replayed"))
        case "readmitted": return .readmitted(forced: try members.optional("forced") ?? false)
        case "configured":
            return .configured(added: try members.required("added"), removed: try members.required("removed"))
        case let name:
            let plain: [Kind] = [
                .suspect, .failed, .recovering, .healthy, .paused, .resumed, .resyncNeeded, .resyncCleared,
                .detectorPaused,
            ]
            return plain.first { $0.name == name }
        }
    }
}

extension QueueSummary: JSONReadable {
    /// This summary of a queue's backlog as JSON, for the `pending` field of a failover or switchover event.
    ///
    /// `dead` and `needsResync` are included only if they are set.
    package var json: JSON {
        var members: [(String, JSON)] = [
            ("entries", .unsigned(entries)), ("bytes", .unsigned(bytes)), ("oldestMs", .integer(oldestMilliseconds)),
        ]
        if dead > 0 { members.append(("dead", .unsigned(dead))) }
        if needsResync { members.append(("needsResync", .bool(true))) }
        return .object(members)
    }

    package static var form: String { "the state of a queue" }

    package init?(json: JSON) {
        guard let members = JSONFields(json: json) else { return nil }
        do throws(JSONError) {
            self.init(
                entries: try members.required("entries"),
                bytes: try members.required("bytes"),
                oldestMilliseconds: try members.required("oldestMs"),
                dead: try members.optional("dead") ?? 0,
                needsResync: try members.optional("needsResync") ?? false
            )
        } catch {
            return nil
        }
    }
}
