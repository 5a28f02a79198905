/// The options of the command line.
struct Options: Sendable {
    /// Whether to use the full list of work.
    var isFull = false
    /// Parts of the names of the work to run; empty for all.
    var only: [String] = []
    /// Parts of the names of the contestants; empty for all.
    var peers: [String] = []
    var rounds: Int?
    var seed: UInt64 = 1
    /// The directory of the stores; nil for a temporary one.
    var directory: String?
    var json: String?
    /// The file with the accepted counts; nil if time is measured.
    var counts: String?
    /// Whether to accept the counts of this run.
    var accepts = false
    /// The store that is kept open for the clients of its socket; nil if the work is measured here.
    var served: String?
    /// The directory of the store for ``ServiceRate``.
    var service: String?
    /// Whether to run the workloads of ``MainJob`` instead.
    var isMainJob = false
    var wantsHelp = false
    var wantsList = false

    static let usage = """
        usage: Tools/bench [--smoke | --full] [--only NAME]... [--peer NAME]... [--rounds N] [--seed N]
                           [--directory DIR] [--json FILE] [--plot FILE] [--table FILE]
               Tools/bench --main-job [--only NAME]... [--peer NAME]... [--rounds N] [--seed N] [--directory DIR]
               Tools/bench --list [--full | --main-job]
               Tools/bench --interfaces [--node PATH] [--rounds N] [--seed N]

          --smoke          a short list with few rounds, about a minute of measuring; the default
          --full           every work, 5 rounds: about 20 minutes
          --main-job       appends for several regions while everything is delivered: about four minutes
          --only NAME      only work with NAME in its name, as --list prints it; can be repeated
          --peer NAME      only contestants with NAME in their name, which can leave out Holdfast; can be repeated
          --rounds N       the number of measured rounds, 1 to 1000, after one round to warm up
          --seed N         the seed of the data and of the order of the turns; 1 by default
          --directory DIR  the directory of the stores during the run; by default a new one below TMPDIR, /tmp or
                           /var/tmp, whichever is on a disk first
          --json FILE      writes a line of JSON for the machine, each contestant of each work, and each comparison
          --plot FILE      writes a picture of the main figures, .svg or .png
          --table FILE     writes a table of the main figures in Markdown
        """

    /// Parses the arguments.
    ///
    /// - Throws: ``BenchError``, which says what is wrong.
    init(_ arguments: some Sequence<String>) throws(BenchError) {
        var rest = Array(arguments)[...]
        var isSmoke = false
        while let name = rest.popFirst() {
            func value() throws(BenchError) -> String {
                guard let value = rest.popFirst(), !value.isEmpty else { throw BenchError("\(name) needs a value") }
                return value
            }
            switch name {
            case "--smoke": isSmoke = true
            case "--full": isFull = true
            case "--main-job": isMainJob = true
            case "--only": only.append(try value())
            case "--peer":
                let part = try value()
                var names = WorkResult.ours + PeerKind.all.map(\.name)
                #if GRDB
                names.append("grdb")
                #endif
                guard names.contains(where: { $0.contains(part) }) else {
                    throw BenchError("no contestant is named '\(part)': there are \(names.joined(separator: ", "))")
                }
                peers.append(part)
            case "--rounds":
                let text = try value()
                guard let number = Int(text), (1...1000).contains(number) else {
                    throw BenchError("--rounds takes a number from 1 to 1000, not '\(text)'")
                }
                rounds = number
            case "--seed":
                let text = try value()
                guard let number = UInt64(text) else { throw BenchError("--seed takes a number, not '\(text)'") }
                seed = number
            case "--directory": directory = try value()
            case "--serve": served = try value()
            case "--service": service = try value()
            case "--json": json = try value()
            case "--counts": counts = try value()
            case "--accept": accepts = true
            case "--list": wantsList = true
            case "--help", "-h": wantsHelp = true
            default: throw BenchError("there is no argument '\(name)'")
            }
        }
        guard !(isSmoke && isFull) else { throw BenchError("--smoke and --full exclude each other") }
    }

    /// The number of measured rounds of each work.
    var roundsWanted: Int { rounds ?? (isFull ? 5 : 3) }

    /// The workloads of ``MainJob`` that were asked for.
    func jobs() throws(BenchError) -> [MainJob] {
        guard isMainJob else { return [] }
        for part in only where !MainJob.all.contains(where: { $0.name.contains(part) }) {
            throw BenchError("no workload has '\(part)' in its name: --main-job --list prints the names")
        }
        return MainJob.all.filter { job in only.isEmpty || only.contains { job.name.contains($0) } }
    }

    /// The work that was asked for.
    ///
    /// - Throws: ``BenchError`` when a name fits no work.
    func works() throws(BenchError) -> [Work] {
        guard !isMainJob else { return [] }
        let all = counts != nil ? Work.counted : isFull ? Work.full : Work.smoke
        guard !only.isEmpty else { return all }
        let long = Work.long.filter { only.contains($0.name) }
        for part in only where !(all + long).contains(where: { $0.name.contains(part) }) {
            let other = isFull ? Work.smoke : Work.full
            let isThere = other.contains { $0.name.contains(part) }
            let hint = isThere ? " in this list, but the \(isFull ? "short" : "full") list has some" : ""
            throw BenchError("no work has '\(part)' in its name\(hint): --list prints the names")
        }
        return all.filter { work in only.contains { work.name.contains($0) } } + long
    }
}
