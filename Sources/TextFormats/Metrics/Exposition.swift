package import RegionFailover
package import ReplayStore

extension MetricName {
    /// The kind and the help text of a metric that can be computed from the store; nil for the others.
    ///
    /// The other metrics are known only to the process that has the store open. A test checks that each help text
    /// matches its row in `Documentation/Metrics.md`.
    package var known: (kind: Exposition.Kind, help: String)? {
        switch self {
        case .acceptedWrites: (.counter, "Writes that were queued for the region.")
        case .acknowledgedWrites: (.counter, "Entries that left the queue because the region received them.")
        case .drainedWrites: (.counter, "Entries that were removed from the queue by a drain.")
        case .droppedWrites:
            (.counter, "Entries that were dropped: to make room, for their age, or by an operator.")
        case .parkedWrites: (.counter, "Entries that became dead letters, after refusals or through an operator.")
        case .retriedWrites: (.counter, "Dead letters that were queued again.")
        case .discardedWrites: (.counter, "Dead letters that were discarded.")
        case .lostWrites: (.counter, "Entries that were found damaged or missing.")
        case .queueEntries: (.gauge, "Queued entries.")
        case .queueRawBytes: (.gauge, "Bytes of the keys, values and clocks of queued entries.")
        case .queueStoredBytes: (.gauge, "Bytes of the queued entries as stored.")
        case .queueOldestSeconds: (.gauge, "The age of the oldest queued entry; 0 for an empty queue.")
        case .queueLimitRatio:
            (.gauge, "The fraction of the queue's limits that is used, \(Self.ofNearest)")
        case .queueCompressionRatio: (.gauge, "Raw bytes per stored byte; 0 for an empty queue.")
        case .deadLetters: (.gauge, "Dead letters that were neither retried nor discarded.")
        case .needsResync: (.gauge, "1 when replay alone can no longer bring the region up to date.")
        case .paused: (.gauge, "1 while the replay is paused.")
        case .totalLimitRatio:
            (.gauge, "The fraction of the total limits for all queues that is used, \(Self.ofNearest)")
        case .regionState: (.gauge, "1 for the region's current state, 0 for every other state.")
        case .awaitsReadmission: (.gauge, "1 while a demoted region is responding again but has not been readmitted.")
        case .unqueuedWrites:
            (.gauge, "Writes that a plug's application has committed, and that could not be queued.")
        case .acceptedBytes, .duplicateWrites, .refusedCalls, .commits, .transactionSeconds, .syncSeconds,
            .callsPerCommit, .sentWrites, .redeliveredWrites, .failedSends, .sendSeconds, .batchEntries, .rateLimit,
            .secondsToDrained, .primaryBlockedSeconds, .queueGrowth:
            nil
        }
    }

    private static let ofNearest = "for the limit that is closest to full; 1 means full, 0 also means no limit."

    /// The metric's value for a queue; nil for a metric that cannot be computed from the store.
    package func value(_ queue: QueueStatistics, discarded: UInt64, now: Timestamp) -> Exposition.Value? {
        switch self {
        case .acceptedWrites: .whole(queue.accepted)
        case .acknowledgedWrites: .whole(queue.acknowledged)
        case .drainedWrites: .whole(queue.drained)
        // Subtract the discarded dead letters, which `queue.dropped` includes but which have their own metric.
        case .droppedWrites: .whole(queue.dropped - min(queue.dropped, discarded))
        case .parkedWrites: .whole(queue.dead &+ queue.retried &+ discarded)
        case .retriedWrites: .whole(queue.retried)
        case .discardedWrites: .whole(discarded)
        default: value(of: queue, now: now)
        }
    }
}

extension MetricValue {
    /// The value in the exposition format.
    package var text: String {
        switch self {
        case .whole(let value): "\(value)"
        case .real(let value):
            value.isNaN ? "NaN" : value.isInfinite ? (value > 0 ? "+Inf" : "-Inf") : "\(value)"
        }
    }
}

/// Text in the exposition format of Prometheus, version 0.0.4.
package struct Exposition {
    package enum Kind: String {
        case counter, gauge
    }

    package typealias Value = MetricValue

    package private(set) var text = ""

    package init() {}

    /// Adds a metric with its samples, each a list of labels and a value.
    package mutating func add(_ name: String, _ kind: Kind, help: String, _ samples: [([(String, String)], Value)]) {
        guard !samples.isEmpty else { return }
        describe(name, kind.rawValue, help)
        for (labels, value) in samples { addSample(name, labels, value) }
    }

    /// Adds a metric that has a histogram for each list of labels.
    package mutating func add(_ name: String, help: String, histograms: [([(String, String)], Histogram)]) {
        guard !histograms.isEmpty else { return }
        describe(name, "histogram", help)
        for (labels, histogram) in histograms {
            for (bound, count) in histogram.buckets {
                addSample(name + "_bucket", labels + [("le", Value.real(bound).text)], .whole(count))
            }
            addSample(name + "_sum", labels, .real(histogram.sum))
            addSample(name + "_count", labels, .whole(histogram.count))
        }
    }

    private mutating func describe(_ name: String, _ type: String, _ help: String) {
        text += "# HELP \(name) \(Self.escaped(help, quotes: false))\n# TYPE \(name) \(type)\n"
    }

    private mutating func addSample(_ name: String, _ labels: [(String, String)], _ value: Value) {
        let list = labels.map { #"\#($0)="\#(Self.escaped($1, quotes: true))""# }.joined(separator: ",")
        text += "\(name)\(list.isEmpty ? "" : "{\(list)}") \(value.text)\n"
    }

    /// Escapes backslashes, line ends and, in labels, quotation marks.
    static func escaped(_ text: String, quotes: Bool) -> String {
        text.unicodeScalars.map { scalar in
            switch scalar {
            case "\\": #"\\"#
            case "\n": #"\n"#
            case "\"" where quotes: #"\""#
            default: String(scalar)
            }
        }.joined()
    }
}

extension Exposition {
    package mutating func add(_ name: ReplicaMetricName, _ value: Bool) {
        add(name.rawValue, .gauge, help: name.help, [([], .whole(value ? 1 : 0))])
    }
}
