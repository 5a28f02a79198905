import Holdfast

/// A clock that stands still and has a fixed boot identity, so that the same work stores the same rows in any process.
struct StoppedClock: TimeSource {
    var wallMilliseconds: Int64 = 1_766_000_000_000
    let elapsedMilliseconds: Int64 = 0
    let bootIdentity: String? = "stopped"
}
