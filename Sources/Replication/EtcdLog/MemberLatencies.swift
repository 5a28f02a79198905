#if Etcd
/// How long the recent probes of each etcd member have taken.
struct MemberLatencies: Sendable {
    private static let samplesMax = 5
    /// A member is slow if it needs twice as long as the fastest one, plus this margin.
    private static let margin = Duration.milliseconds(25)

    private var samples: [Endpoint: [Duration]] = [:]

    /// Records the duration of a probe; nil means that it has failed.
    mutating func add(_ duration: Duration?, of member: Endpoint) {
        samples[member] = duration.map { samples[member, default: []].suffix(Self.samplesMax - 1) + [$0] }
    }

    /// The fastest member if `member` is much slower than it; otherwise nil.
    func fasterMember(than member: Endpoint) -> Endpoint? {
        let all = samples.compactMapValues(Self.latency)
        guard let own = all[member], let fastest = all.min(by: { $0.value < $1.value }) else { return nil }
        return own > fastest.value * 2 + Self.margin ? fastest.key : nil
    }

    /// The mean without the longest probe, which a pause of this process can have caused.
    private static func latency(_ samples: [Duration]) -> Duration? {
        samples.count < samplesMax ? nil : samples.sorted().dropLast().reduce(.zero, +) / (samplesMax - 1)
    }
}
#endif
