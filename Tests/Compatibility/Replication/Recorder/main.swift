// Writes the files of a replication fixture into the current directory; record.py links this against a release.

let recorder = try await Recorder()
#if !RELEASE_1_1_0 && !RELEASE_1_2_0
// No region exists yet, so this write is listed as unqueued. The snapshot must keep that list.
try await recorder.commit(to: ["before-configuration"])
#endif
try await recorder.recordVersions()
try await recorder.recordQueues()
try await recorder.recordLimits()
try await recorder.recordOperations()
#if !RELEASE_1_1_0 && !RELEASE_1_2_0
// A member that installs the snapshot must continue this append's sequence.
try await recorder.commit(to: ["eu"])
#endif
try await recorder.recordSessionsAndSnapshot()
try await recorder.recordFailovers()
try await recorder.recordLeases()
try await recorder.recordWAL()
#if !RELEASE_1_1_0 && !RELEASE_1_2_0
try await recorder.recordCommittedAppends()
#endif
try await recorder.recordNotes()
try await recorder.finish()
