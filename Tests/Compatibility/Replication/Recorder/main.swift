// Writes the files of a replication fixture into the current directory; record.py links this against a release.

let recorder = try await Recorder()
try await recorder.recordVersions()
try await recorder.recordQueues()
try await recorder.recordLimits()
try await recorder.recordOperations()
try await recorder.recordSessionsAndSnapshot()
try await recorder.recordFailovers()
try await recorder.recordLeases()
try await recorder.recordWAL()
try await recorder.recordNotes()
try await recorder.finish()
