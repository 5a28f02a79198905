public import Testing

extension Trait where Self == TimeLimitTrait {
    /// Fails a test that hangs.
    ///
    /// The time includes the wait for a slot of `ConcurrencyLimit`. In a thorough run, the cases of a single test
    /// can occupy all slots for ten minutes, so the timeout is longer there.
    public static func timeout(minutes: Int) -> Self {
        .timeLimit(.minutes(Rounds.count(minutes, thorough: minutes + 30)))
    }
}
