// Writes the files of a replication fixture into the current directory; record.py links this against a release.

let recorder = try await Recorder()
// No region exists yet, so this write is listed as unqueued. The snapshot must keep that list.
try await recorder.commit(to: ["before-configuration"])
try await recorder.recordVersions()
try await recorder.recordQueues()
try await recorder.recordDeliveries()
try await recorder.recordLostData()
try await recorder.recordLimits()
try await recorder.recordOperations()
try await recorder.recordOrderChecks()
// A member that installs the snapshot must continue this append's sequence.
try await recorder.commit(to: ["eu"])
try await recorder.recordSessionsAndSnapshot()
try await recorder.recordFailovers()
try await recorder.recordLeases()
try await recorder.recordDefaultLeases()
try await recorder.recordWAL()
try await recorder.recordCommittedAppends()
try await recorder.recordNotes()
try await recorder.finish()
