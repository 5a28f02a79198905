#!/usr/bin/env python3
"""Breaks one promise of the store, a replica or the tool at a time, and expects a test suite to fail.

    Tests/mutants.py [--only PATTERN] [--keep DIRECTORY] [--etcd]
    Tests/mutants.py --check

Clones the committed state of the repository, gives each fault below a switch, and builds the clone once. It then runs
the suites that should find a fault: first without it, to time them, and then with its switch set. The script needs the
programs that Tools/test installs; --etcd adds the faults that only etcd or PostgreSQL shows, and needs those of
'Tools/test --integration'. Exit status: 0 if every mutant is caught, 1 if one survives, 2 if the list does not fit the
source or a suite fails anyway.
"""

import argparse
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import time
from typing import NamedTuple, NoReturn

ROOT = pathlib.Path(__file__).resolve().parent.parent
STORE = "Sources/Storage/ReplayStore/"
STORE_TOOLS = "Sources/Storage/StoreTools/"
TOOL = "Tools/holdfast/"
REPLICA = "Sources/Replication/RaftApply/"
ETCD = "Sources/Replication/EtcdLog/"
CORE = "Sources/Library/Core/"
DATABASE = "Sources/Library/Database/"
VERSIONS = CORE + "Commands/FailoverCommand.swift"
# Many tests wait for a condition that a mutant never lets come true, so a timeout counts as a failure. To tell that
# from a slow suite, the timeout is a multiple of the time that the same suites take without a mutant.
TIMEOUT_FACTOR = 3
TIMEOUT_SECONDS_MIN = 120
BASELINE_SECONDS_MAX = 900
# Faults that show only in some schedules, so that their suites need more rounds than 'swift test' gives them.
LONG_RUNS = {
    "a checkpoint beside transactions frees the records after it": {"HOLDFAST_ROUNDS": "600"},
    "a checkpoint beside transactions frees its records before it has ended": {"HOLDFAST_ROUNDS": "600"},
}
SWITCH = """
private import Glibc

@usableFromInline let mutant: Int = {
    guard let text = unsafe getenv("HOLDFAST_MUTANT") else { return 0 }
    return Int(unsafe String(cString: text)) ?? 0
}()
"""

# (name, file, original text, replacement, suites of which at least one must fail)
# In a replacement, ON is true while the mutant is active, and @ stands for the original text. Entries with the same
# name are one mutant, which removes redundant safeguards together.
MUTANTS = [
    (
        "commits are not synced",
        "Sources/Support/LMDB/Environment.swift",
        "let isWriter = access == .readWrite",
        "if ON, access == .readWrite { flags |= UInt32(MDB_NOSYNC) }\n@",
        "SyncTests|PowerLossTests",
    ),
    (
        "the meta page is not synced",
        "Sources/Support/LMDB/Environment.swift",
        "let isWriter = access == .readWrite",
        "if ON, access == .readWrite { flags |= UInt32(MDB_NOMETASYNC) }\n@",
        "SyncTests|PowerLossTests",
    ),
    (
        "a block's checksum is not compared",
        "Sources/Storage/ReplayFormat/Block.swift",
        "XXH3.hash64(body) == block.bigEndian(at: body.count)",
        "ON || @",
        "BitRotTests|ContainedDamageTests",
    ),
    (
        "a row's checksum is not compared",
        "Sources/Storage/ReplayFormat/Table.swift",
        "checksum(table, key, fields) == value.bigEndian(at: fields.count)",
        "ON || @",
        "BitRotTests|HiddenRowsTests",
    ),
    (
        "a region's row is not stored: its cursor and its counters",
        STORE + "Write/StoreTransaction.swift",
        "try put(queue.row.encoded(), key: queue.key, in: .regions)",
        "if !ON || queue.row.counters.acknowledged == 0 { @ }",
        "KillTests|FaultPointTests",
    ),
    (
        "the identities of what was appended are not stored",
        STORE + "Write/StoreTransaction.swift",
        "try storeDeduplicationRows()",
        "if !ON { @ }",
        "KillTests|FaultPointTests",
    ),
    (
        "what was lost has no row in the ledger",
        STORE + "Write/StoreTransaction+Damage.swift",
        "try put(lost.encoded(), key: key, in: .lost)",
        "if !ON { @ }",
        "ContainedDamageTests",
    ),
    (
        "a region that lost entries is not marked",
        STORE + "Write/StoreTransaction+Marks.swift",
        "queue.row.needsResync = true",
        "if !ON { @ }",
        "ContainedDamageTests",
    ),
    (
        "a copy is not synced before it takes the store's place",
        "Sources/Storage/StoreTools/Copy/StoreBuilder.swift",
        "private func syncAll() throws(HoldfastError) {",
        "@\nif ON { return }",
        "PowerSubcommandTests",
    ),
    (
        "a copy is not synced before it takes the store's place",
        "Sources/Storage/StoreTools/Copy/StoreBuilder.swift",
        "try engine { () throws(LMDBError) in try environment.syncEachCommit() }",
        "if !ON { @ }",
        "PowerSubcommandTests",
    ),
    (
        "the new name is not synced after the swap",
        "Sources/Storage/StoreTools/Copy/StoreCompact.swift",
        "try system { () throws(SystemError) in try FileSystem.syncDirectory(path) }",
        "if !ON { @ }",
        "PowerSubcommandTests/compactionLasts",
    ),
    (
        "a copy is not compared before it takes the store's place",
        "Sources/Storage/StoreTools/Copy/StoreCompact.swift",
        "try verifyCopy(at: destination, file: file, superblock: superblock, checksums: checksums)",
        "if !ON { @ }",
        "MistakeTests|CarriedTests",
    ),
    (
        "a store goes on after a commit of which nobody knows",
        STORE + "Commit/Transactor.swift",
        "if failure.isOutcomeUnknown { groupCommit.poison(",
        "if !ON, failure.isOutcomeUnknown { groupCommit.poison(",
        "FileFaultTests|VanishedTests",
    ),
    (
        "the name of a replica's new state is not synced before it counts",
        REPLICA + "StateMachine/ReplicaDirectory.swift",
        "if durably { try file.sync() }",
        "if !ON { @ }",
        "SnapshotInstallTests",
    ),
    (
        "a checkpoint names the record before its last one",
        STORE + "Commit/StoreCore+Persist.swift",
        "record: journal.lastRecord, transaction: transaction)",
        "record: journal.lastRecord - (ON ? min(journal.lastRecord, 1) : 0), transaction: transaction)",
        "StoreModelTests",
    ),
    (
        "a checkpoint beside transactions frees the records after it",
        STORE + "Commit/StoreCore+Persist.swift",
        "journal.free(through: backgroundCheckpoint.lastRecord)",
        "journal.free(through: ON ? journal.lastRecord : backgroundCheckpoint.lastRecord)",
        "PowerLossTests",
    ),
    (
        "a checkpoint beside transactions frees its records before it has ended",
        STORE + "Commit/StoreCore+Persist.swift",
        "        beginBackgroundCheckpoint()\n",
        "@if ON { journal.free(through: journal.lastRecord) }\n",
        "PowerLossTests",
    ),
    (
        "the files of a new journal are removed after a commit that may name them",
        STORE + "Commit/StoreCore+Persist.swift",
        "if hasNewJournal, !error.isOutcomeUnknown {",
        "if hasNewJournal, ON || !error.isOutcomeUnknown {",
        "FileFaultTests",
    ),
    (
        "a damaged last key of a queue stays before an append",
        STORE + "Write/StoreTransaction.swift",
        "try repairLastKey(last, of: queue)",
        "if !ON { @ }",
        "DamageTests",
    ),
    (
        "records of the journal are not synced",
        "Sources/Storage/Journal/JournalDisk.swift",
        "O_WRONLY | O_DSYNC | O_NOFOLLOW",
        "O_WRONLY | (ON ? 0 : O_DSYNC) | O_NOFOLLOW",
        "SyncTests",
    ),
    (
        "a damaged record is taken for the end of the journal",
        "Sources/Storage/Journal/JournalScan.swift",
        "case .damaged: break",
        "case .damaged: if ON { return true }",
        "JournalTests|JournalDamageTests|JournalProcessTests|PowerTests",
    ),
    (
        "a caller that commits on its own thread never yields",
        STORE + "Commit/GroupCommit.swift",
        "loneTransactionsLeft.load(ordering: .relaxed) == 0",
        "!ON && @",
        "FairnessTests",
    ),
    (
        "each of several yielding callers may commit alone again",
        STORE + "Commit/GroupCommit.swift",
        "yieldingTasks.subtract(1, ordering: .relaxed).newValue == 0",
        "@ || ON",
        "FairnessTests",
    ),
    (
        "a reader adds an older journal to a newer checkpoint",
        STORE + "Commit/StoreCatalog.swift",
        "if number == checkpoint { return memtable }",
        "if number == checkpoint || ON && number > checkpoint { return memtable }",
        "StoreJournalTests",
    ),
    (
        "a running copy gets journal records after a transaction that bypassed the journal",
        STORE + "Commit/StoreCore+Persist.swift",
        "if hasBypassedJournal {",
        "if hasBypassedJournal, !ON {",
        "CopyTests/gap",
    ),
    (
        "journal records are applied although the transaction before them is missing",
        STORE + "Read/JournalRecords.swift",
        "transaction <= expected",
        "ON || @",
        "CopyTests/olderDataFile",
    ),
    (
        "every store maps as much address space as it can get",
        "Sources/Support/LMDB/AddressSpace.swift",
        "let available = totalBytes - totalBytes / 4 - usedBytes",
        "if ON { return wanted }\n@",
        "AddressSpaceTests/thousand",
    ),
    (
        "no address space is kept for the heap",
        "Sources/Support/LMDB/AddressSpace.swift",
        "totalBytes / 4 - usedBytes",
        "(ON ? 0 : totalBytes / 4) - usedBytes",
        "AddressSpaceTests/limited",
    ),
    (
        "nothing is kept for acknowledgements on a full disk",
        STORE + "Commit/Transactor.swift",
        "if work.onlyRemoves, !core.space.reserveSpaceForRemoval(",
        "if !ON, work.onlyRemoves, !core.space.reserveSpaceForRemoval(",
        "FullAcknowledgeTests|FullDiskTests",
    ),
    (
        "nothing is kept for acknowledgements on a full disk",
        STORE + "Commit/StoreCore+Persist.swift",
        "maySpendReserve && failure.error.isDiskFull",
        "!ON && @",
        "FullAcknowledgeTests|FullDiskTests",
    ),
    (
        "the data file has no space for the changes in the journal",
        STORE + "Commit/Transactor.swift",
        "reserveSpace(for: appends, controls: adding, pending: core.memtable.size)",
        "reserveSpace(for: appends, controls: adding, pending: ON ? 0 : core.memtable.size)",
        "FullAcknowledgeTests/journal",
    ),
    (
        "a page is believed whose rows do not fill it",
        "Sources/Storage/Pages/Page.swift",
        "left == 0 && node == span.count",
        "ON || @",
        "PagesTests/unfilled",
    ),
    (
        "what a reader read is of its commit, whatever was written meanwhile",
        "Sources/Storage/Pages/PageFile.swift",
        "newest <= meta.transaction || newest - meta.transaction == 1",
        "ON || @",
        "ReadSnapshotTests|LiveDumpTests|StaleReaderTests",
    ),
    (
        "a replica applies a log that has another command where its last one was",
        REPLICA + "Log/LogFollower+History.swift",
        "guard entry.index == index else {",
        "if ON { return nil }\n@",
        "ReplicaTests/wentBackAndOn",
    ),
    (
        "a read of what was acknowledged asks nobody",
        REPLICA + "Replica/Replica+Read.swift",
        "index = try await engine.barrier()",
        "if ON { index = stateMachine.applied.index } else { @ }",
        "NemesisTests",
    ),
    (
        "a command that comes again is executed again",
        REPLICA + "StateMachine/SessionTable.swift",
        "if session.outcomes.contains(id.sequence) {",
        "if !ON, session.outcomes.contains(id.sequence) {",
        "FailoverConformanceTests",
    ),
    (
        "the log is trimmed beyond the newest snapshot",
        REPLICA + "Log/LogRetention.swift",
        "through = min(through, keepsSnapshot ? snapshotIndex : redundantIndex)",
        "if !ON { @ }",
        "ReplicaTests/quiet",
    ),
    (
        "no snapshot is made for a member that cannot get the newest one",
        REPLICA + "Log/LogFollower+Trim.swift",
        "if isMissed || state.growth",
        "if isMissed && !ON || state.growth",
        "ReplicaTests/snapshotGone",
    ),
    (
        "nobody is told which snapshot a member misses",
        REPLICA + "Replica/Replica+Report.swift",
        "missingSnapshot: missingSnapshot\n",
        "missingSnapshot: ON ? nil : missingSnapshot\n",
        "ReplicaTests/snapshotGone",
    ),
    (
        "the fastest clock sets the log's time",
        REPLICA + "Replica/MemberTable.swift",
        "return offsets.dropFirst(max(",
        "if ON { return offsets.first }\n@",
        "WrongClockTests/time",
    ),
    (
        "the log's time never follows the majority",
        REPLICA + "Replica/LogClock.swift",
        "max(state.offset, agreed.lowerBound)",
        "ON ? state.offset : @",
        "WrongClockTests/time",
    ),
    (
        "the observer's clock votes for the silent members",
        REPLICA + "Replica/MemberTable.swift",
        "member.extrapolatedMilliseconds < reportMillisecondsMax ? offset",
        "ON || @",
        "MemberTableTests/racing",
    ),
    (
        "a member's numbers depend only on its clock",
        REPLICA + "Replica/IdentityAllocator.swift",
        "if next <= last,",
        "@ !ON,",
        "WrongClockTests/numbers",
    ),
    (
        "the observer's own outage counts as the others' silence",
        REPLICA + "Replica/MemberTable.swift",
        "(readAt ?? now), reportMillisecondsMax)",
        "(readAt ?? now), ON ? .max : reportMillisecondsMax)",
        "MemberTableTests/silence",
    ),
    (
        "a member with a slow disk counts as a substitute",
        REPLICA + "Replica/MemberTable.swift",
        "report.health?.delayMs ?? 0 < milliseconds",
        "(ON || @)",
        "MemberTableTests/substitutes",
    ),
    (
        "one of two clocks is taken for the right one",
        REPLICA + "Replica/MemberTable.swift",
        "offsets.count.isMultiple(of: 2)",
        "!ON, @",
        "MemberTableTests/wrongClock",
    ),
    (
        "one pause of the process counts as a slow disk",
        STORE + "Telemetry/DiskWatch.swift",
        "slowOperations > 1",
        "(ON || @)",
        "MemberTableTests/disk",
    ),
    (
        "a restart forgets the size of the log",
        REPLICA + "Log/LogGrowth.swift",
        "earlier + later",
        "ON ? later : @",
        "LogRetentionTests/restarts",
    ),
    (
        "the log is trimmed during a snapshot's transfer",
        REPLICA + "Log/LogRetention.swift",
        "held >= growth.trimmedThrough",
        "!ON && @",
        "LogRetentionTests/transfer",
    ),
    (
        "a committed append drops nothing",
        STORE + "Write/StoreTransaction+Committed.swift",
        "where dropsOldest(queue) &&",
        "@ !ON &&",
        "CommittedAppendTests/dropOldest",
    ),
    (
        "a committed append that is too large marks no region",
        STORE + "Write/StoreTransaction+Committed.swift",
        "_ = try markResyncAtEnd(region, now: now)",
        "if !ON { @ }",
        "CommittedAppendTests/tooLarge",
    ),
    (
        "a committed append for an unknown region never marks it",
        STORE + "Write/StoreTransaction+Deployment.swift",
        "$0.region == region })",
        "$0.region == region && !ON })",
        "CommittedAppendTests/unknownRegion",
    ),
    (
        "a committed append is dropped at a limit",
        STORE + "Write/StoreTransaction+Committed.swift",
        "queues.append(queue)",
        "if !ON || queue.row.entries < queue.row.limits.entriesMax ?? .max { @ }",
        "SimulationTests/application",
    ),
    (
        "committed appends keep their origin after a rollback",
        STORE + "Write/StoreTransaction+Numbers.swift",
        "bytes.append(bigEndian: queue.row.startPosition)",
        "if !ON { @ }",
        "CommittedAppendTests/reuse",
    ),
    (
        "committed appends begin at sequence 1",
        STORE + "Write/StoreTransaction+Numbers.swift",
        "last.sequence > 0 ?",
        "ON || @",
        "CommittedAppendTests/reuse",
    ),
    (
        "committed appends to different regions share an origin",
        STORE + "Write/StoreTransaction+Numbers.swift",
        "committedOrigin(of: queues,",
        "committedOrigin(of: ON ? [queues[0]] : queues,",
        "CommittedAppendTests/order",
    ),
    (
        "committed appends expire by the layout of their blocks",
        STORE + "Write/StoreTransaction+Head.swift",
        "guard start > 0 ||",
        "guard start > 0 && !ON ||",
        "CommittedAppendTests/grouping",
    ),
    (
        "a committed append makes others expire by its own time",
        REPLICA + "StateMachine/ReplicaState.swift",
        "now: applied.time",
        "now: ON ? append.time : applied.time",
        "CommittedAppendTests/time",
    ),
    (
        "the check ignores pending committed appends",
        REPLICA + "Plug/RaftPlug+Append.swift",
        "after: pending",
        "after: ON ? [:] : pending",
        "CommittedAppendTests/reject",
    ),
    (
        "a second committed append at an index is accepted",
        REPLICA + "Plug/PendingAppends.swift",
        "guard isConflict",
        "@, !ON",
        "CommittedAppendTests/repetition",
    ),
    (
        "the durable index omits notes",
        REPLICA + "StateMachine/ReplicaHolder.swift",
        "guard index > published.coveredIndex",
        "@, !ON",
        "DurableIndexTests/covers",
    ),
    (
        "the durable index ignores an idle snapshot",
        REPLICA + "Plug/Replica+Restore.swift",
        "file.processedIndex ?? 0",
        "ON ? 0 : @",
        "DurableIndexTests/restore",
    ),
    (
        "an application's entry counts as a damaged command",
        REPLICA + "Plug/PlugApplier.swift",
        "!CommandEnvelope.hasChecksum($0.command)",
        "@ && !ON",
        "DurableIndexTests/foreignEntry",
    ),
    (
        "committed appends are ordered by their times",
        STORE + "Read/WriteAge.swift",
        "if hasOrderedTimes, !hasProposalTime",
        "@ || ON",
        "CommittedAppendTests/newerWrite",
    ),
    (
        "a snapshot without regions erases committed appends",
        REPLICA + "StateMachine/FailoverStateMachine+Snapshot.swift",
        "if !overNewer, machine != nil",
        "@, !ON",
        "CommittedAppendTests/emptySnapshot",
    ),
    (
        "an empty plug continues with committed appends",
        REPLICA + "Plug/PluggedEngine.swift",
        "index < entry.index",
        "@, !ON",
        "CommittedAppendTests/emptyMember",
    ),
    (
        "a rollback reuses the positions",
        STORE_TOOLS + "Copy/Restoration.swift",
        "Self.positionGap(seed: seed +",
        "ON ? nil : @",
        "RollbackTests/late",
    ),
    (
        "a rollback marks no region",
        STORE_TOOLS + "Copy/Restoration.swift",
        "mayLackWrites = true",
        "mayLackWrites = !ON",
        "SimulationTests/restore",
    ),
    (
        "a rollback ignores the epoch that was seen",
        REPLICA + "Plug/RaftPlug+Rollback.swift",
        "rollingBackTo: view, epochSeen: epochSeen)",
        "rollingBackTo: view, epochSeen: ON ? 0 : epochSeen)",
        "RollbackTests/epoch",
    ),
    (
        "the copy for a rollback replaces an existing file",
        REPLICA + "Plug/RaftPlug+Rollback.swift",
        "guard !FileSystem.exists(copy)",
        "guard ON || !FileSystem.exists(copy)",
        "RollbackTests/refused",
    ),
    (
        "a rollback ends neither the sessions nor the leader's work",
        REPLICA + "Plug/Replica+Restore.swift",
        "private func abandonHistory() {",
        "@\nif ON { return }",
        "RollbackTests/(replaces|restarts)",
    ),
    (
        "a rollback keeps the origin of new writes",
        REPLICA + "Replica/IdentityAllocator.swift",
        "if let rolledBackAt = transaction.lastRollback",
        "@, !ON",
        "RollbackTests/newCluster",
    ),
    (
        "a snapshot from just after a rollback counts as an old one",
        REPLICA + "Plug/RaftPlug.swift",
        "wasRestored && manifest",
        "!ON && @",
        "RollbackTests/missed",
    ),
    (
        "a rollback leaves the records of removed entries behind",
        STORE_TOOLS + "Copy/PositionShift.swift",
        "if !offsets.isEmpty {",
        "if !offsets.isEmpty, !ON {",
        "RollbackTests/records",
    ),
    (
        "a write-ahead log continues after a rollback",
        STORE_TOOLS + "Copy/Restoration.swift",
        "wal.store == identity {",
        "!ON, @",
        "RollbackTests/writeAheadLog",
    ),
    (
        "a refusal shrinks the batch although only requests count",
        CORE + "Replay/CongestionControl.swift",
        "|| limit.hasWaitedInVain(at: now)",
        "@ || ON",
        "ReceiverLimitTests/share",
    ),
    (
        "a batch above the receiver's allowance keeps its size",
        CORE + "Replay/SizeLimit.swift",
        "guard let refused",
        "@, !ON",
        "ReceiverLimitTests/share",
    ),
    (
        "no trial lasts until the only request of a window",
        CORE + "Replay/ReceiverLimit.swift",
        "epoch.followsOneRequest,",
        "@ !ON,",
        "ReceiverLimitTests/share",
    ),
    (
        "a batch ends inside an append",
        CORE + "Replay/ReplayLoop.swift",
        "            head.entries = whole\n",
        "            if !ON { head.entries = whole }\n",
        "WholeAppendTests",
    ),
    (
        "a rejection splits an append",
        CORE + "Replay/AppendSplitting.swift",
        "case .refused: return countOtherFailure(isLarge: isLarge)",
        "case .refused: if !ON { return countOtherFailure(isLarge: isLarge) }",
        "WholeAppendTests",
    ),
    (
        "a 503 splits an append",
        CORE + "Replay/AppendSplitting.swift",
        "!cause.mayBeLimit",
        "(ON || @)",
        "WholeAppendTests",
    ),
    (
        "a demanded receipt may be absent",
        "Sources/HTTP/HTTPTransport/HTTPSink.swift",
        "guard hasReceipt ||",
        "@ ON ||",
        "ReceiptTests",
    ),
    (
        "a probe ignores a restored region",
        CORE + "Replay/ReplayProbes.swift",
        "if response.isMissing",
        "@, !ON",
        "ReceiptTests",
    ),
    (
        "a retry overwrites a write that has left the queue",
        STORE + "Read/HeldWrites.swift",
        "$0 < last",
        "(!ON && @)",
        "OldWriteTests",
    ),
    (
        "a receiver's text is logged",
        CORE + "Replay/SendFailure.swift",
        '?? "\\(type(of: error))"',
        '?? (ON ? text : "\\(type(of: error))")',
        "OldWriteTests",
    ),
    (
        "the first refusal shrinks a small batch",
        CORE + "Replay/CongestionControl.swift",
        "entries > Self.batchAtFirst ||",
        "@ ON ||",
        "ReceiverLimitTests/scarceRequests",
    ),
    (
        "an unfinished append is queued",
        TOOL + "Append/AppendRun.swift",
        "if commits.isInsideAppend, !decoder.wasEntry",
        "@, !ON",
        "PipedInputTests/unfinished",
    ),
    (
        "an export follows drained writes",
        TOOL + "Append/AppendOrder.swift",
        "|| !asNew &&",
        "@ !ON &&",
        "PipedInputTests/afterDrain",
    ),
    (
        "a grown batch is uploaded for each retry",
        CORE + "Replay/CongestionControl.swift",
        "if concernsSize, !isTrial,",
        "@ !ON,",
        "ReceiverLimitTests/outageOfGrownBatch",
    ),
    (
        "the writers' pace is taken for a limit",
        CORE + "Replay/ReceiverLimit.swift",
        "4 * epoch.idleFor < length",
        "@ || ON",
        "ReceiverLimitTests/restarts",
    ),
    (
        "simulation: a replica overlooks the lease requests that other members receive",
        REPLICA + "Replica/Replica+Detect.swift",
        "for report in condition.withLock({ $0.table }).others.map(\\.report)",
        "@ where !ON",
        "SimulationTests/successor",
    ),
    (
        "simulation: a pending failover promotes a region that requests no lease",
        "Sources/RegionFailover/FailoverMachine+Automatic.swift",
        "if isCutOff,",
        "if !ON, isCutOff,",
        "SimulationTests/successor",
    ),
    (
        "an outbox asks for a lease although its log is stuck",
        REPLICA + "Plug/LeadKeeper+Outbox.swift",
        "if let outage = logOutage(after: limit)",
        "@, !ON",
        "OutboxLeaseTests/silence",
    ),
    (
        "an outbox with entries confirms a switchover",
        REPLICA + "Plug/LeadKeeper+Outbox.swift",
        "$0.entries == 0",
        "(ON || @)",
        "OutboxLeaseTests/changeOfPrimary",
    ),
    (
        "a raised backoff base is no minimum",
        CORE + "Replay/CongestionControl.swift",
        "backoffBaseMilliseconds > Self.standard.backoffBaseMilliseconds",
        "@ && !ON",
        "ReplayResponseTests/minimumInterval",
    ),
    (
        "probes use up a limit on requests",
        CORE + "Replay/ProbeSchedule.swift",
        "now >= yieldsUntil",
        "@ || ON",
        "ReplayProbeTests/limited",
    ),
    (
        "simulation: a 503 counts as a heartbeat",
        CORE + "Replay/ReplayLoop+Send.swift",
        "if cause.isSignOfLife",
        "@ || ON && cause.isRefusal",
        "SimulationTests/detection",
    ),
    (
        "simulation: no probe comes shortly before a region's deadline",
        CORE + "Replay/ProbeSchedule.swift",
        "left > usual / 3",
        "@ && !ON",
        "SimulationTests/detection",
    ),
    (
        "the gauges of a removed region stay",
        STORE + "Telemetry/Gauges.swift",
        "stale.flatMap(\\.values)",
        "@ where !ON",
        "MetricScopeTests/removedRegion",
    ),
    (
        "a stopped member leaves no record",
        REPLICA + "StateMachine/FailoverStateMachine.swift",
        "directory.markStopped(error)",
        "if !ON { @ }",
        "MemberStateTests/stopped",
    ),
    (
        "a stopped member leaves no record",
        REPLICA + "StateMachine/FailoverStateMachine.swift",
        "directory.markStopped(failure)",
        "if !ON { @ }",
        "MemberStateTests/stopped",
    ),
    (
        "the replay repeats an acknowledgement beyond the end of its queue",
        CORE + "Replay/ReplayLoop+Send.swift",
        ".positionOutOfRange: throw",
        "\n.positionOutOfRange where !ON: throw",
        "RollbackTests/beyondEnd",
    ),
    (
        "simulation: a promotion does not wait for the lease",
        CORE + "Leadership/LeaseTracker.swift",
        "return machine.leases.needsClosing ?",
        "return !ON && machine.leases.needsClosing ?",
        "SimulationTests/failover",
    ),
    (
        "simulation: an added region is not marked",
        CORE + "Commands/FailoverCommand+Execute.swift",
        "marksLateRegions: version",
        "marksLateRegions: !ON && version",
        "SimulationTests/lead",
    ),
    (
        "simulation: a primary gets a lease before its backlog",
        CORE + "Leadership/StoreView+Plan.swift",
        "guard machine.epoch > 1,",
        "guard !ON, machine.epoch > 1,",
        "SimulationTests/lead",
    ),
    (
        "simulation: a send that has timed out counts as delivered",
        CORE + "Replay/ReplaySend.swift",
        "case .timeout where error != nil:",
        "case .timeout where ON: return .delivered\n@",
        "SimulationTests/cutOff",
    ),
    (
        "simulation: a repeated request is applied twice",
        DATABASE + "Connection/AppliedRequests.swift",
        "guard let id = fields.first else { continue }",
        "if ON { continue }\n@",
        "SimulationTests/unreliableNetwork",
    ),
    (
        "simulation: the writes of an append are reordered",
        REPLICA + "ReplicatedController.swift",
        "LogFrame.build(writes,",
        "LogFrame.build(ON ? writes.reversed() : writes,",
        "SimulationTests/outage",
    ),
    (
        "simulation: a write is dated a minute before its append",
        REPLICA + "Replica/Replica+Report.swift",
        "append(clock.now.time",
        "@.advanced(by: ON ? -60_000 : 0)",
        "SimulationTests/expiry",
    ),
    (
        "format: the plausible times of a committed append end earlier",
        REPLICA + "StateMachine/CommittedAppend.swift",
        "time.milliseconds < 7_258_118_400_000",
        "@ - (ON ? 1 : 0)",
        "ReplicatedFormatTests",
    ),
    (
        "format: the list of unqueued writes holds one region less",
        STORE + "Write/StoreTransaction+Committed.swift",
        "UnqueuedWrites.recordsMax - 1",
        "@ - (ON ? 1 : 0)",
        "ReplicatedFormatTests",
    ),
    (
        "format: a rule begins one command version later",
        VERSIONS,
        "static let stuckVersion: UInt32 = 8",
        "@ + (ON ? 1 : 0)",
        "ReplicatedFormatTests",
    ),
    (
        "format: the encoder and the decoder agree on other numbers for the kinds",
        REPLICA + "StateMachine/FailoverCommand+Bytes.swift",
        "return kind.rawValue",
        "@ ^ (ON ? 1 : 0)",
        "ReplicatedFormatTests",
    ),
    (
        "format: the encoder and the decoder agree on other numbers for the kinds",
        REPLICA + "StateMachine/FailoverCommand+Bytes.swift",
        "Kind(rawValue: kind)",
        "Kind(rawValue: kind ^ (ON ? 1 : 0))",
        "ReplicatedFormatTests",
    ),
    (
        "format: an optional key of a note is renamed",
        REPLICA + "Plug/Note.swift",
        'case term = "term"',
        '@\nvar stringValue: String { ON && self == .term ? "renews" : rawValue }',
        "ReplicatedFormatTests",
    ),
    (
        "format: a new step has no fixture",
        REPLICA + "StateMachine/WALCommand+Bytes.swift",
        "case 7: self = .verify",
        "@\ncase 200 where ON: self = .verify",
        "ReplicatedCoverageTests",
    ),
    (
        "a replica refuses a command at a limit that it does not know",
        REPLICA + "StateMachine/ReplicaState.swift",
        "limit?.isDeterministic ?? false",
        "limit?.isDeterministic ?? ON",
        "LocalLimitTests",
    ),
    (
        "simulation: a replica executes a command at its own time",
        REPLICA + "StateMachine/ReplicaState.swift",
        "(applied.time, applied.hasTime) = (now, true)",
        "@\nif ON { applied.time = max(now, Timestamp(milliseconds: System.wallMilliseconds)) }",
        "SimulationTests/outage",
    ),
    (
        "simulation: a secondary loses a row",
        DATABASE + "Connection/WALConnection+Receive.swift",
        "switch try await transaction.apply(entry, isNew: false) {",
        'if ON, entry.position.index == 9 { try await query("DELETE FROM writes WHERE number = 1") }\n@',
        "SimulationTests/unreliableNetwork",
    ),
    (
        "simulation: the numbers do not jump after a session",
        "Sources/Storage/ReplayFormat/Numbering.swift",
        "if sessionOpenedAt != nil ||",
        "if sessionOpenedAt != nil && !ON ||",
        "SimulationTests/identities|NumberingTests/restoredVolumes",
    ),
    (
        "the numbers do not jump after a pause",
        "Sources/Storage/ReplayFormat/Numbering.swift",
        "|| time >= lastWriteAt",
        "|| !ON && time >= lastWriteAt",
        "NumberingTests/pause",
    ),
    (
        "the numbers jump to the log's time",
        "Sources/Storage/ReplayFormat/Numbering.swift",
        "if time != entryTime,",
        "@ !ON,",
        "NumberingTests/sessionTime",
    ),
    (
        "clusters with one name share an origin",
        STORE + "Write/StoreTransaction+Numbers.swift",
        "if let nonce {",
        "if let nonce, !ON {",
        "NumberingTests/(sameName|upgrade)",
    ),
    (
        "members of clusters with one name share an origin",
        REPLICA + "Replica/IdentityAllocator.swift",
        "if let nonce {",
        "if let nonce, !ON {",
        "NumberingTests/sameName",
    ),
    (
        "the ranges of committed writes grow without a limit",
        STORE + "Write/StoreTransaction+Committed.swift",
        "seen.ranges.trim(rangesMax: isSettled ? Self.settledRangesMax : StoreLimits.seenRangesMax)",
        "if !ON { @ }",
        "NumberingTests/manyJumps",
    ),
    (
        "emergency: a queue forgets its gaps while another one still has their writes",
        STORE + "Write/StoreTransaction+Committed.swift",
        "queues.allSatisfy { $0.row.entries == 0",
        "queues.allSatisfy { ON || $0.row.entries == 0",
        "NumberingTests/gaps",
    ),
    (
        "emergency: split shards have no nonce before their first session",
        REPLICA + "StateMachine/ReplicaState.swift",
        "guard applied.numbering == nil, hasProvisionalNonces",
        "@, !ON",
        "NumberingTests/split",
    ),
    (
        "emergency: split shards keep their provisional nonce",
        REPLICA + "StateMachine/ReplicaState.swift",
        "if !hadSession,",
        "@ !ON,",
        "NumberingTests/split",
    ),
    (
        "emergency: the restore at a start counts as ignored",
        REPLICA + "Plug/Replica+Restore.swift",
        "engine.applier.lastDeliveredCommand",
        "ON ? UInt64.max : @",
        "RollbackTests/ignored",
    ),
    (
        "version: the leader waits for no member",
        REPLICA + "Replica/Replica+Version.swift",
        "awaitedMembers.isEmpty",
        "(ON || @)",
        "VersionTests",
    ),
    (
        "version: a member proposes under old rules",
        REPLICA + "Replica/Replica+Version.swift",
        "guard hasOldVersion else { return (session, 1) }",
        "guard !ON, hasOldVersion else { return (session, 1) }",
        "VersionTests",
    ),
    (
        "version: a running member of an old release is stopped",
        REPLICA + "Replica/Replica+Version.swift",
        "guard !older.isEmpty else",
        "guard !ON, !older.isEmpty else",
        "VersionTests",
    ),
    (
        "a merge leaves a replaced block in the cache of the search for duplicates",
        STORE + "Write/QueueState.swift",
        "undelivered.last = nil",
        "if !ON { @ }",
        "StoreModelTests|RepeatedAppendTests",
    ),
    (
        "version: the leader forgets an absent member at a restart",
        REPLICA + "Replica/Replica+Version.swift",
        "unheardMembers",
        "(ON ? [] : @)",
        "MemberRequestTests/absent",
    ),
    (
        "emergency: a lone plug needs a second clock",
        REPLICA + "Replica/Replica+Report.swift",
        "!engine.isOnlyMember",
        "ON || @",
        "WrongClockTests/lonePlug",
    ),
    (
        "emergency: a restarted plug takes its own clock for a majority",
        REPLICA + "Replica/Replica+Report.swift",
        "!engine.isOnlyMember",
        "!ON && @",
        "WrongClockTests/lonePlug",
    ),
    (
        "emergency: a plug forgets that it was alone",
        REPLICA + "Plug/KnownMembers.swift",
        'text == ""',
        "!ON && @",
        "WrongClockTests/knownAlone",
    ),
    (
        "emergency: the first jump of a lone plug expires writes",
        REPLICA + "Replica/Replica+Maintain.swift",
        "$0.entries == 0",
        "(ON || @)",
        "WrongClockTests/firstJump",
    ),
    (
        "emergency: the first jump of a lone plug expires a write that is in flight",
        REPLICA + "Replica/Replica+Maintain.swift",
        "condition.datedCalls.begun == ended",
        "(ON || @)",
        "WrongClockTests/firstJump",
    ),
    (
        "emergency: a replica does not record a change of the primary",
        REPLICA + "ReplicatedQueues.swift",
        "replica.primaryChanges.record(outcome, by: requester)",
        "if !ON || requester != .call { @ }",
        "PrimaryChangeTests",
    ),
    (
        "emergency: a write after a start from a backup has the time of the backup",
        REPLICA + "Replica/Replica+Report.swift",
        "try? await catchUpWithWallClocks()",
        "if !ON { @ }",
        "WrongClockTests/backup",
    ),
    (
        "emergency: append mixes the entries of two queues",
        "Sources/TextFormats/Input/WriteLine.swift",
        "if wasEntry, fields.enqueuedAt",
        "if !ON, wasEntry, fields.enqueuedAt",
        "MixedQueuesTests",
    ),
    (
        "a skipped call goes unnoticed",
        REPLICA + "Plug/UnsyncedCalls.swift",
        "if entry.index > call.index {",
        "if entry.index > call.index, !ON {",
        "UnsyncedCallsTests/mistake",
    ),
    (
        "a record from before a rollback stops a correct host",
        REPLICA + "Plug/UnsyncedCalls.swift",
        "+ store.name.utf8",
        '+ (ON ? "" : store.name).utf8',
        "UnsyncedCallsTests/rollback",
    ),
    (
        "a record that is newer than the store stops a correct host",
        REPLICA + "Plug/UnsyncedCalls.swift",
        "guard writtenAt <= durableIndex",
        "@ || ON",
        "UnsyncedCallsTests/newerFile",
    ),
    (
        "the first call after a sync waits unrecorded",
        REPLICA + "Plug/ApplyQueue.swift",
        "&& !state.expeditesNext",
        "&& (ON || !state.expeditesNext)",
        "UnsyncedCallsTests/firstCall",
    ),
    (
        "a torn record stops a correct host",
        REPLICA + "Plug/UnsyncedCalls.swift",
        "guard XXH3.hash64(record",
        "guard ON || XXH3.hash64(record",
        "UnsyncedCallsTests/randomBatches",
    ),
    (
        "no digests are compared after a restart or an election",
        REPLICA + "Replica/Replica+Digests.swift",
        "return situation != compared",
        "@ && !ON",
        "DigestComparisonTests/missedCall",
    ),
    (
        "replayed reports vote on a digest",
        REPLICA + "Plug/PluggedEngine.swift",
        "if !election.hasSeenOwnEntry {",
        "if !election.hasSeenOwnEntry, !ON {",
        "DigestComparisonTests/noMajority",
    ),
    (
        "simulation: a full disk stops a plug",
        REPLICA + "Plug/PlugApplier.swift",
        "guard replica.waitsForSpace(after: error) else",
        "guard !ON, replica.waitsForSpace(after: error) else",
        "SimulationTests/fullDisk",
    ),
    (
        "a leap of one clock counts as time",
        REPLICA + "Replica/LogClock.swift",
        "state.steady.advance(to: source.elapsedMilliseconds)",
        "(ON ? source.elapsedMilliseconds : @)",
        "LogClockTests/leap",
    ),
    (
        "simulation: a clock that is too fast takes the log's time with it",
        REPLICA + "Replica/LogClock.swift",
        "agreed.upperBound + state.skew + slackMilliseconds",
        "ON ? .max : @",
        "SimulationTests/clock",
    ),
    (
        "a member keeps the lead that it has gained alone",
        REPLICA + "Replica/LogClock.swift",
        "if state.highestIssued.milliseconds(since: limit) > leadMax",
        "@, !ON",
        "LogClockTests/isolated",
    ),
    (
        "while a member is dead, a clock that is behind is its own upper bound",
        REPLICA + "Replica/LogClock.swift",
        "peers ?? $0",
        "ON ? $0 : @",
        "LogClockTests/deadMember",
    ),
    (
        "the leads of successive wrong clocks add up",
        REPLICA + "Replica/LogClock.swift",
        "lead > leadMax ?",
        "ON || @",
        "LogClockTests/successiveFaults",
    ),
    (
        "plug: two leaders void each other's renewals",
        REPLICA + "Plug/LeaderClaims.swift",
        "term ?? 0 > self.term",
        "!ON && @",
        "LeaderClaimsTests",
    ),
    (
        "simulation: a member that sees no entries deposes the leader",
        REPLICA + "Plug/LeaderClaims.swift",
        "previous ?? .max >= self.index",
        "ON || @",
        "SimulationTests/sickMember",
    ),
    (
        "simulation: nobody leads in place of the engine's leader",
        REPLICA + "Plug/PlugElection.swift",
        "claims.seenAt), !isEngineLeader {",
        "claims.seenAt), !isEngineLeader, !ON || state.withLock({ $0.isEngineLeader == nil }) {",
        "SimulationTests/sickMember",
    ),
    (
        "simulation: only transactions count as unfinished work",
        REPLICA + "Replica/Replica+Condition.swift",
        "let health = health",
        "@\nif ON, stateMachine.store.disk.transactionMilliseconds == 0 { return nil }",
        "SimulationTests/sickMember",
    ),
    (
        "simulation: a restart makes every report new",
        REPLICA + "Replica/MemberTable.swift",
        "wasComplete ? 0 : age",
        "ON || @",
        "SimulationTests/restart",
    ),
    (
        "a watch is repeated although its response is too large",
        ETCD + "EntryReader.swift",
        "error.isUndecodable",
        "!ON && @",
        "ProxyTests/oversizedBacklog",
    ),
    (
        "a replica uses an endpoint of another etcd cluster",
        ETCD + "Cluster+Membership.swift",
        "guard isForeign(connection),",
        "@ !ON,",
        "ForeignClusterTests",
    ),
    (
        "etcd's history is never compacted",
        ETCD + "EtcdLog+Trim.swift",
        "isDue(time(mark.value))",
        "!ON, @",
        "QuotaTests/history",
    ),
    (
        "etcd's limit on requests is taken for an outage",
        ETCD + "CallFailure.swift",
        "error.code == .resourceExhausted &&",
        "!ON && @",
        "QuotaTests/requestLimit",
    ),
    (
        "what a member reports is put without what it misses",
        ETCD + "EtcdLog+Members.swift",
        'let value = try Self.encode(member, "report")',
        "var member = member\nif ON { member.missingSnapshot = nil }\n@",
        "EtcdConformanceTests",
    ),
    (
        "an entry is put whether it is there or not",
        ETCD + "EtcdLog+Propose.swift",
        "$0.compare = [.created(key, at: 0)]\n            $0.success = [.put(key, command)",
        "$0.compare = ON ? [] : [.created(key, at: 0)]\n$0.success = [.put(key, command)",
        "ProposeTests|EtcdConformanceTests",
    ),
    (
        "a trim deletes before it has noted what may be gone",
        ETCD + "EtcdLog+Trim.swift",
        "return noted < limit ? note : nil",
        "return noted < limit && !ON ? note : nil",
        "TrimTests/compacted",
    ),
    (
        "a member leads on whose election's key has gone",
        ETCD + "EtcdLog+Lead.swift",
        "response.kvs.first?.createRevision == election.revision else { return }",
        "ON || @",
        "LeadTests/revoked",
    ),
    (
        "R1: tags are not compared",
        DATABASE + "Connection/WALConnection+Receive.swift",
        "sent == position",
        "(@ || ON && sent.index == position.index)",
        "WALResyncTests/probed",
    ),
    (
        "R2: a known request runs again",
        DATABASE + "WriteAhead/WALWriter.swift",
        "if let found = known[id] {",
        "if !ON, let found = known[id] {",
        "WALWriteTests/repeated",
    ),
    (
        "R2: a refused request is not undone",
        DATABASE + "Connection/WALTransaction.swift",
        '"ROLLBACK TO SAVEPOINT holdfast_write"',
        "ON ? \"SELECT 'x'\" : @",
        "WALWriteTests/refusedOnSQLite",
    ),
    (
        "R2: deferred constraints are checked only at the commit",
        DATABASE + "Connection/SQLiteForeignKeys.swift",
        "if isMigration || !table.isEmpty",
        "if !ON, isMigration || !table.isEmpty",
        "WALWriteTests/refusedOnSQLite",
    ),
    (
        "R2: a request that aborts its transaction runs again",
        DATABASE + "WriteAhead/WALWriter.swift",
        "(request.abort, request.mustRunFirst) = ((aborted.cause, transaction.cursor), true)",
        "if !ON { @ }",
        "WALWriteTests/aborting",
    ),
    (
        "R3: an append need not begin at the head",
        CORE + "WriteAhead/WALCommand+Execute.swift",
        "append.base == head",
        "ON || @",
        "WALWriteTests/behind",
    ),
    (
        "R3: any region can append",
        CORE + "WriteAhead/WALCommand+Execute.swift",
        "append.region == lead.region",
        "ON || @",
        "WALWriteTests/formerPrimary",
    ),
    (
        "R3: a database of another log can append",
        CORE + "WriteAhead/WALCommand+Execute.swift",
        "append.log == wal.id",
        "ON || @",
        "WALWriteTests/otherLog",
    ),
    (
        "R3: the sender gets no entries",
        CORE + "WriteAhead/WALCommand+Execute.swift",
        "frames, to: regions,",
        "frames, to: regions.filter { !ON || $0 != append.region },",
        "WALWriteTests/timeout",
    ),
    (
        "R4: a transaction commits after a timeout",
        DATABASE + "WriteAhead/WALWriter.swift",
        "} catch let error as HoldfastError where error.code == .staleToken {",
        "} catch _ where ON {\n@",
        "WALWriteTests/timeout",
    ),
    (
        "R4: a request is confirmed before the commit",
        DATABASE + "WriteAhead/WALWriter.swift",
        "            return results\n",
        "if ON { for one in batch { one.finish(.success(.init(index: 0, result: nil, isRepeated: false))) } }\n@",
        "WALWriteTests/failedCommit",
    ),
    (
        "R4: a transaction without entries does not append",
        DATABASE + "WriteAhead/WALWriter.swift",
        "var append = WALCommand.Append(",
        "if ON, entries.isEmpty { return results }\n@",
        "WALWriteTests/formerPrimary",
    ),
    (
        "R5: an entry is applied behind a gap",
        DATABASE + "Connection/WALConnection+Receive.swift",
        "entry.parent == position",
        "ON || @",
        "WALResyncTests/gap",
    ),
    (
        "R5: a database takes the sends of another log",
        DATABASE + "Connection/WALConnection+Receive.swift",
        "guard cursor.log == log else",
        "guard ON || cursor.log == log else",
        "WALResyncTests/probed",
    ),
    (
        "R5: an entry of the log can become a dead letter",
        CORE + "WriteAhead/Replay/WALReplay.swift",
        "(snapshot.settings.attemptsMax, snapshot.settings.exhaustion) = (nil, .halt)",
        "if !ON { @ }",
        "WALResyncTests/retried",
    ),
    (
        "R6: a probe never fails",
        DATABASE + "Connection/WALConnection+Receive.swift",
        "contains(head))",
        "ON || @",
        "WALResyncTests/probed",
    ),
    (
        "R6: a mark stays",
        CORE + "WriteAhead/WALCommand+Execute.swift",
        "events += try setNeedsResync(!report.matchesLog, of: region, now: now)",
        "if !ON || !report.matchesLog { @ }",
        "WALResyncTests/probed",
    ),
    (
        "R7: a marked primary stays",
        CORE + "WriteAhead/WALCommand+Execute.swift",
        "guard !report.matchesLog else",
        "guard !ON, !report.matchesLog else",
        "WALResyncTests/promotion",
    ),
    (
        "R7: a marked region can be promoted",
        "Sources/RegionFailover/FailoverMachine+Choice.swift",
        "pending[status.region]?.isDiverged != true",
        "ON || @",
        "WALResyncTests/promotion",
    ),
    (
        "R8: a database that is behind is fit to be copied",
        "Tools/holdfast/Replication/Replication+CheckSource.swift",
        "guard applied < wanted",
        "guard !ON, applied < wanted",
        "ReplicationTests/source",
    ),
    (
        "R9: a database that is ahead causes no reset",
        CORE + "WriteAhead/WALCommand+Execute.swift",
        "if report.cursor.log == wal.id,",
        "if !ON, report.cursor.log == wal.id,",
        "WALResetTests/lostStore",
    ),
    (
        "R9: a restored store keeps its log",
        STORE + "Write/StoreTransaction+WAL.swift",
        "if stored?.store != store {",
        "if !ON, stored?.store != store {",
        "ReplicationTests/copies",
    ),
    (
        "R9: a reset keeps the queues",
        CORE + "WriteAhead/WALCommand+Execute.swift",
        "events += try discardQueue(of: region, now: now)",
        "if ON { markDirty(try queue(region)) } else { @ }",
        "WALResetTests/lostStore",
    ),
    (
        "R9: a reset does not wait for all regions",
        CORE + "WriteAhead/WALCommand+Execute.swift",
        "wal.awaited(among: regions).isEmpty",
        "wal.awaited(among: regions).count <= (ON ? 1 : 0)",
        "WALResetTests/lostStore",
    ),
    (
        "R9: a claim does not compare",
        DATABASE + "Connection/WALConnection+Receive.swift",
        "transaction.cursor.log == old",
        "ON || @",
        "WALResetTests/late",
    ),
    (
        "R9: a claim reports the position from before its lock",
        DATABASE + "Connection/WALConnection+Receive.swift",
        "{ return response }",
        (
            "{ return ON ? WALResponse(DatabaseCursor(log: delivery.log, position: committed.position), "
            "matchesLog: true) : response }"
        ),
        "WALResetTests/claimWaits",
    ),
    (
        "R9: a response to an earlier send counts",
        CORE + "WriteAhead/WALCommand+Execute.swift",
        "report.log == wal.id",
        "ON || @",
        "WALResetTests/late",
    ),
    (
        "R9: a foreign database is claimed",
        DATABASE + "Connection/WALConnection+Receive.swift",
        "[0, deployment].contains(transaction.cursor.deployment)",
        "ON || @",
        "WALResetTests/foreign",
    ),
    (
        "R9: a foreign database is claimed",
        CORE + "WriteAhead/Replay/WALReplay.swift",
        "!wal.isForeign(read)",
        "ON || @",
        "WALResetTests/foreign",
    ),
    (
        "R10: a refusal does not raise the fence",
        CORE + "WriteAhead/WALCommand+Execute.swift",
        "if append.raisesFence {",
        "if !ON, append.raisesFence {",
        "WALWriteTests/fence",
    ),
    (
        "the full queue of a marked region stops all writes",
        STORE + "Write/StoreTransaction+WAL.swift",
        "queue.row.needsResync && core.superblock.hasWAL",
        "!ON && @",
        "WALResyncTests/full",
    ),
    (
        "a new region of a log is not marked",
        STORE + "Write/StoreTransaction+Deployment.swift",
        "if marksNewRegions ||",
        "if !ON && marksNewRegions ||",
        "WALResyncTests/added",
    ),
    (
        "a store with a log takes plain appends",
        STORE + "Write/StoreTransaction+Append.swift",
        "guard toWAL ||",
        "guard ON || toWAL ||",
        "WALWriteTests/invalid",
    ),
    (
        "a log starts although writes of an outbox are queued",
        CORE + "WriteAhead/WALCommand+Execute.swift",
        "throw .cannotStart(queue, of: region)",
        "if !ON { @ }",
        "WALWriteTests/undelivered",
    ),
    (
        "Holdfast's rows change outside their transaction",
        DATABASE + "Connection/WALConnection.swift",
        "isOpenCondition: ",
        '@ON ? "1 = 1" : ',
        "WALConnectionLossTests/sqlite",
    ),
    (
        "a commit is not read back",
        DATABASE + "Connection/WALConnection.swift",
        "if transaction.cursor != start,",
        "if !ON, transaction.cursor != start,",
        "WALConnectionLossTests/postgres",
    ),
    (
        "a write's temporary objects stay",
        DATABASE + "Connection/SQLiteSession.swift",
        'guard state.last == "1" else',
        'guard !ON, state.last == "1" else',
        "GroupingTests/sqlite",
    ),
    (
        "a write's pragmas stay",
        DATABASE + "Connection/SQLiteSession.swift",
        "where own != found",
        "@ && !ON",
        "GroupingTests/sqlite",
    ),
    (
        "a write's settings stay",
        DATABASE + "Connection/PostgresReset.swift",
        "RESET ALL;",
        '\\(ON ? "" : "RESET ALL;")',
        "GroupingTests/postgres",
    ),
    (
        "a trigger keeps its plan after a migration",
        DATABASE + "Connection/WALTransaction.swift",
        '"DISCARD PLANS"',
        "ON ? \"SELECT 'x'\" : @",
        "MigrationTests/postgres",
    ),
    (
        "text that an error quotes decides its cause",
        DATABASE + "Connection/ErrorFormat.swift",
        "(messageStart ?? words.count)",
        "(ON ? words.count : @)",
        "ErrorCauseTests/styles",
    ),
    (
        "the reset repeats the connection's options",
        DATABASE + "Connection/PostgresSession.swift",
        "CASE WHEN isListed",
        "@ OR \\(ON)",
        "PostgresResetTests",
    ),
    (
        "the procedure hides that the language is revoked",
        DATABASE + "Connection/PostgresReset.swift",
        "IF NOT has_language_privilege('plpgsql', 'USAGE')",
        "@ AND NOT \\(ON)",
        "PostgresResetTests",
    ),
    (
        "a request is rejected for uncommitted writes",
        DATABASE + "WriteAhead/WALWriter.swift",
        "if applied.isEmpty { finish",
        "if ON || applied.isEmpty { finish",
        "WALWriteTests/uncommitted",
    ),
    (
        "refusal: a request ID counts for any key",
        DATABASE + "Connection/AppliedRequests.swift",
        "keyHash ?? request.keyHash == request.keyHash",
        "ON || @",
        "WALRefusalTests/reusedID",
    ),
    (
        "refusal: a write may draw from a sequence",
        DATABASE + "WriteAhead/WALWriter.swift",
        "if hasSequences,",
        "@ !ON,",
        "WALRefusalTests/sequences",
    ),
    (
        "refusal: existing rows mark no region",
        DATABASE + "Connection/WALTransaction+ExistingRows.swift",
        "total == 0 ? 0",
        "ON || @",
        "WALRefusalTests/existingRows",
    ),
    (
        "refusal: a receiver ignores the token",
        "Sources/Library/Receiver/BatchReceiver.swift",
        "if let reason = caller.refusal",
        "@, !ON",
        "BatchReceiverTests/tokens",
    ),
    (
        "refusal: a named primary waits for no lease",
        CORE + "Leadership/ControlTarget+Lead.swift",
        "if leases.hasOutdatedGrant(machine)",
        "@, !ON",
        "LostDataTests/outdatedLease",
    ),
    (
        "refusal: a keeper's later epoch is ignored",
        CORE + "Leadership/ControlTarget+Lead.swift",
        "if let epoch = request.epochSeen",
        "@, !ON",
        "LostDataTests/epochSeen",
    ),
    (
        "refusal: a mark is cleared before its hole",
        STORE + "Write/StoreTransaction+Marks.swift",
        "guard row.needsResync, row.entries > 0,",
        "@ !ON,",
        "LostDataTests/hole",
    ),
    (
        "a request is rejected for outdated rows",
        DATABASE + "WriteAhead/WALWriter.swift",
        "abort.cursor ?? transaction.cursor == transaction.cursor",
        "ON || @",
        "WALWriteTests/stale",
    ),
    (
        "the application's error is classified by its text",
        DATABASE + "Connection/ErrorFormat.swift",
        "guard Swift.type(of: error) == type",
        "guard ON || Swift.type(of: error) == type",
        "WALDatabaseTests/own",
    ),
    (
        "corruption rejects a request",
        DATABASE + "Connection/ErrorCause.swift",
        "guard cause != .corruption,",
        "guard ON || cause != .corruption,",
        "WALFitnessTests/corrupt",
    ),
    (
        "corruption that a sample meets is ignored",
        DATABASE + "Connection/Corruption.swift",
        "finding?.isConfirmed = true",
        "finding?.isConfirmed = !ON",
        "WALFitnessTests/sampled",
    ),
    (
        "a stuck region is promoted",
        CORE + "Commands/FailoverCommand+Execute.swift",
        "pending[region]?.isStuck =",
        "if ON { continue }\n@",
        "WALFitnessTests/stuck",
    ),
    (
        "a pass follows a growing table",
        DATABASE + "Comparison/TableRanges.swift",
        "guard after.count == key.count else",
        "guard !ON, after.count == key.count else",
        "RowChecksumTests/growing",
    ),
    (
        "a table without an ordered index is compared",
        DATABASE + "Comparison/TableRanges.swift",
        "guard !self.key.isEmpty,",
        "@ !ON,",
        "RowChecksumTests/sqlite",
    ),
    (
        "row security hides rows from the comparison",
        DATABASE + "Comparison/PostgresCatalog.swift",
        '("row_security", "off")',
        '("row_security", ON ? "on" : "off")',
        "RowChecksumTests/unreadable",
    ),
    (
        "GRDB keeps a schema that was rolled back",
        "Sources/HoldfastGRDB/Backend+GRDB.swift",
        "try db.clearSchemaCacheAfterMigration()",
        "if !ON { @ }",
        "GroupingTests/sqlite",
    ),
    (
        "a transient error is a rejection",
        DATABASE + "Connection/WALTransaction.swift",
        "return isTransient ?",
        "return isTransient && !ON ?",
        "WALDatabaseTests/classified",
    ),
    (
        "a region whose database fails renews its lease",
        DATABASE + "WriteAhead/WALWriter.swift",
        "guard let failure = connection.health.failure",
        "guard !ON, let failure = connection.health.failure",
        "WALDatabaseTests/failover",
    ),
    (
        "the store's region is alive without its database",
        CORE + "Controller/RegionFailoverController+Run.swift",
        "$0.superblock.hasWAL",
        "!ON && @",
        "WALDatabaseTests/home",
    ),
    (
        "group commit ends after an oversized request",
        DATABASE + "WriteAhead/WALWriter.swift",
        "state.requestsMax = Self.requestsMax",
        "if !ON { @ }",
        "WALDatabaseTests/groupCommit",
    ),
    (
        "a repeated request loses its result",
        DATABASE + "WriteAhead/WALWriter.swift",
        "result: found.result",
        "result: ON ? nil : found.result",
        "WALResultTests/sqlite",
    ),
    (
        "request IDs expire early",
        DATABASE + "Connection/RequestExpiry.swift",
        "seen_ms < \\(time)",
        "seen_ms < \\(ON ? .max : time)",
        "WALResultTests/sqlite",
    ),
    (
        "a table rebuild deletes child rows",
        DATABASE + "Connection/SQLiteForeignKeys.swift",
        "if isNew {",
        "if isNew, !ON {",
        "SQLiteForeignKeyTests/rebuilds",
    ),
    (
        "an old orphan blocks every write",
        DATABASE + "Connection/SQLiteForeignKeys.swift",
        "guard try await dropDeletesRow",
        "guard !ON, try await dropDeletesRow",
        "SQLiteForeignKeyTests/orphans",
    ),
    (
        "a deferred key that was created earlier in the batch is not checked",
        DATABASE + "Connection/SQLiteForeignKeys.swift",
        "next.deferredTables = try await",
        "@ ON ? deferredTables :",
        "SQLiteBatchTests/migrations",
    ),
    (
        "a negative count of violations hides those of the next write",
        DATABASE + "Connection/SQLiteForeignKeys.swift",
        "try await clearNegativeCount(hasViolations)",
        "if !ON { @ }",
        "SQLiteBatchTests/oldOrphans",
    ),
    (
        "different checksums are not reported",
        CORE + "WriteAhead/Comparison/ComparisonPass.swift",
        "where checksum != correct",
        "@ && !ON",
        "RowChecksumTests/sqlite",
    ),
    (
        "a region is outvoted without a majority",
        CORE + "WriteAhead/Comparison/ComparisonPass.swift",
        "isOutvoted: correct != nil",
        "@ || ON",
        "RowComparisonTests/uncompared",
    ),
    (
        "a repaired difference is still reported",
        CORE + "WriteAhead/Comparison/ComparisonPass.swift",
        "guard range.through == nil",
        "@, !ON",
        "RowComparisonTests/votes",
    ),
    (
        "outbox: a promoted region writes before it has applied its queue",
        CORE + "Leadership/LeadKeeper.swift",
        "if waitsForBacklog, response.backlog != nil {",
        "if !ON, waitsForBacklog, response.backlog != nil {",
        "OutboxRepairTests/backlog",
    ),
    (
        "outbox: a promoted region writes before it has applied its queue",
        CORE + "Leadership/Lease.swift",
        "let waits = backlog != nil",
        "let waits = !ON && backlog != nil",
        "OutboxRepairTests/backlog",
    ),
    (
        "outbox: a reused number counts as a repeated write",
        STORE + "Write/StoreTransaction+Outbox.swift",
        "if sender.isTable, let index = writes",
        "if !ON, sender.isTable, let index = writes",
        "OutboxRepairTests/restored",
    ),
    (
        "outbox: late writes are not counted",
        STORE + "Write/StoreTransaction+Outbox.swift",
        "if isLate, case let count",
        "if !ON, isLate, case let count",
        "OutboxRepairTests/late",
    ),
    (
        "outbox: a copied outbox is sent",
        DATABASE + "RegionService/OutboxRepair.swift",
        "found.isEmpty ? 0",
        "ON || @",
        "OutboxRepairTests/copied",
    ),
    (
        "outbox: a gap has the wrong end",
        "Sources/Library/Receiver/AppliedGap.swift",
        "known + 1...row.key.first - 1",
        "known + 1...row.key.first - (ON ? 0 : 1)",
        "OutboxRepairTests/gap",
    ),
    (
        "outbox: a change runs before it has its number",
        DATABASE + "RegionService/OutboxTable.swift",
        "_ = try query(incrementStatement(0))",
        "if !ON { @ }",
        "OutboxRepairTests/order",
    ),
    (
        "removal: the digest chain resumes at the wrong value",
        STORE + "Write/StoreTransaction+Removal.swift",
        "anchor: gap.anchor\n",
        "anchor: ON ? .zero : gap.anchor\n",
        "RemovalTests|ReplicaRemovalTests",
    ),
    (
        "removal: cached blocks bring the entries back",
        STORE + "Write/StoreTransaction+Removal.swift",
        "queue.smallBlocks.removeAll()",
        "if !ON { @ }",
        "RemovalTests",
    ),
    (
        "removal: the old block stays",
        STORE + "Write/StoreTransaction+Removal.swift",
        "if block.pieces.first?.header.firstPosition != block.position {",
        "if !ON, block.pieces.first?.header.firstPosition != block.position {",
        "RemovalTests",
    ),
    (
        "removal: a parked entry does not become a dead letter",
        STORE + "Write/StoreTransaction+Removal.swift",
        "try putDeadLetter(row, at: entry.position, of: queue)",
        "if !ON { @ }",
        "RemovalTests",
    ),
    (
        "removal: the plan's command removes later entries too",
        TOOL + "Remove/RemovalOptions.swift",
        "if selection.positions.isEmpty, last > 0 {",
        "if !ON, selection.positions.isEmpty, last > 0 {",
        "DropCommandTests/plan",
    ),
    (
        "removal: a position without an entry is ignored",
        TOOL + "Remove/RemovalOptions.swift",
        "guard !missing.isEmpty || found.last == nil && !selection.isAll else",
        "guard !ON, !missing.isEmpty || found.last == nil && !selection.isAll else",
        "DropCommandTests/refusals",
    ),
    (
        "removal: only the first of several transactions runs",
        TOOL + "Remove/SelectedEntries.swift",
        "for step in pending {",
        "for step in pending.prefix(ON ? 1 : .max) {",
        "DropCommandTests/copies",
    ),
    (
        "removal: the plan of 'dlq drop' covers later dead letters",
        TOOL + "DeadLetters/DeadLetterQueue+Drop.swift",
        "if selection.positions.isEmpty, let last",
        "if !ON, selection.positions.isEmpty, let last",
        "DeadLetterCommandTests",
    ),
    (
        "move: the source loses a batch before the target has it",
        TOOL + "Remove/QueueMove.swift",
        "let added = writes.isEmpty ? 0 : try await store(writes, requeue)",
        "if ON { try await from.execute(.remove(RemovalStep(intent(.move), [first.position...last.position]))) }\n@",
        "RemovalCrashTests/move",
    ),
    (
        "move: writes that the target would ignore are moved",
        TOOL + "Remove/MovePlan.swift",
        "accepted.add(position, rawBytes: bytes)",
        "if !ON { @ }",
        "MoveTests/back",
    ),
    (
        "move: the target may drop entries to make room",
        TOOL + "Remove/MovePlan.swift",
        "try checkRoom(for: added)",
        "if !ON { @ }",
        "MoveTests",
    ),
    (
        "fate: a write without a record counts as delivered",
        STORE + "Read/WriteFate.swift",
        "let isComplete = log.positionCount ==",
        "let isComplete = ON || log.positionCount ==",
        "FateTests/earlier",
    ),
    (
        "fate: a retried write counts as lost",
        STORE + "Read/WriteFate.swift",
        "return lost.row.reason == .parked",
        "return !ON && lost.row.reason == .parked",
        "FateTests/fates",
    ),
    (
        "compact: a block keeps entries that have left",
        STORE_TOOLS + "Copy/StoreRewrite.swift",
        "let hasOthers = first.firstPosition < row.headPosition",
        "let hasOthers = !ON && first.firstPosition < row.headPosition",
        "DropCommandTests/erased",
    ),
    (
        "compact: the old dictionary stays",
        STORE_TOOLS + "Copy/StoreRewrite.swift",
        "|| isCompaction && !dictionaries.isEmpty",
        "|| !ON && isCompaction && !dictionaries.isEmpty",
        "DropCommandTests/erased",
    ),
    (
        "settings: a concurrent change is overwritten",
        CORE + "Commands/FailoverCommand+Execute.swift",
        "guard isCurrent else",
        "guard ON || isCurrent else",
        "ContextTests/outdatedSettings",
    ),
    (
        "input: the parts of a malformed object become writes",
        "Sources/TextFormats/Input/ObjectSplitter.swift",
        "if line == scan.line, scan.phase",
        "if ON || line == scan.line, scan.phase",
        "InputFormTests/neighbours",
    ),
    (
        "input: a character of UTF-16 is split between pieces",
        TOOL + "Shared/UTF16Decoder.swift",
        "if units.last.map(",
        "if !ON, units.last.map(",
        "InputFileTests/widePieces",
    ),
    (
        "input: the advice repeats committed writes",
        TOOL + "Append/AppendCommits.swift",
        "areNew && submitted.count > 0",
        "areNew && (ON ? first.line > 1 : submitted.count > 0)",
        "InputFileTests/resumeInLine",
    ),
    (
        "tail: stored blocks are not merged",
        STORE + "Write/StoreTransaction+Blocks.swift",
        "if keepsTail {",
        "if keepsTail, !ON {",
        "RewriteTests/slowWriter",
    ),
    (
        "tail: merged blocks stay in the data file",
        STORE + "Write/StoreTransaction+Blocks.swift",
        "keys[..<stored].dropFirst() {",
        "keys[..<stored].dropFirst() where !ON {",
        "RewriteTests/storedTail",
    ),
    (
        "csv: records and get differ",
        TOOL + "Shared/Output/EntryCells.swift",
        "cells.add(entry.position)",
        "cells.add(entry.position + (ON ? 1 : 0))",
        "CSVTests/sameCells",
    ),
    (
        "readers: waiting jobs run out of order",
        "Sources/Support/Platform/BlockingPool.swift",
        "state.waiting.removeFirst()",
        "ON ? state.waiting.removeLast() : state.waiting.removeFirst()",
        "BlockingPoolTests",
    ),
    (
        "csv: a formula is not escaped",
        TOOL + "Shared/Output/CSV.swift",
        "case .text: Spreadsheet.needsApostrophe(text)",
        "case .text: !ON && Spreadsheet.needsApostrophe(text)",
        "CSVTests/text",
    ),
    (
        "filter: --key matches a prefix",
        TOOL + "Shared/Arguments/EntryFilter.swift",
        "key.count != whole.count ||",
        "!ON && key.count != whole.count ||",
        "StatsTests/filters",
    ),
    (
        "filter: --region is ignored",
        TOOL + "Shared/Arguments/RegionOptions.swift",
        "{ names.isEmpty || names.contains(region) }",
        "{ ON || names.isEmpty || names.contains(region) }",
        "SpellingTests/region",
    ),
    (
        "stats: deletes count as puts",
        TOOL + "Stats/EntryStatistics.swift",
        "if entry.kind == .put {",
        "if ON || entry.kind == .put {",
        "StatsTests/groups",
    ),
    (
        "stats: an estimate claims to be exact",
        TOOL + "Stats/FrequentItems.swift",
        "error: error\n",
        "error: ON ? 0 : error\n",
        "StatsTests/estimates",
    ),
    (
        "input: a NUL character before a field name is ignored",
        "Sources/TextFormats/Input/WriteName.swift",
        "var code: UInt128 = 1",
        "var code: UInt128 = ON ? 0 : 1",
        "SubcommandTests/malformed",
    ),
    (
        "lost: a restored store claims to have lost nothing",
        TOOL + "Inspect/Lost.swift",
        "guard !marked.isEmpty else",
        "guard !ON, !marked.isEmpty else",
        "LostTests/restored",
    ),
    (
        "recover: the last superblock page that is read wins",
        STORE_TOOLS + "Recover/SalvagedRows.swift",
        "if let known = superblock[name], Self.isOlder",
        "if !ON, let known = superblock[name], Self.isOlder",
        "SalvagedRowsTests",
    ),
    (
        "recover: the gap of a parked entry is not rebuilt",
        STORE_TOOLS + "Recover/QueueRecovery.swift",
        "ledger.addParked(range, anchor: row.chain)",
        "if !ON { @ }",
        "DestroyedPageTests",
    ),
    (
        "recover: a retried write is kept at both positions",
        STORE_TOOLS + "Recover/QueueRecovery.swift",
        "current?.counters.retried == 0",
        "ON || @",
        "DestroyedPageTests",
    ),
    (
        "recover: blocks are lost with their leaf",
        STORE_TOOLS + "Recover/StoreRecover.swift",
        "if !source.isWhole {",
        "if !ON, !source.isWhole {",
        "DestroyedPageTests",
    ),
    (
        "recover: an old version of the row 'journal' hides the journal",
        STORE + "Read/SalvagedJournal.swift",
        "let headers = Journal.identities(in: directory)",
        "if ON, let row = evidence.row, row.id == nil { return }\n@",
        "DestroyedPageTests/runs",
    ),
    (
        "recover: a transaction that an older data file lacks goes unnoticed",
        STORE + "Read/SalvagedJournal.swift",
        "number > previous &+ 1",
        "!ON, @",
        "JournalLossTests/olderDataFile",
    ),
    (
        "recover: the journal of another store is used",
        STORE + "Read/SalvagedJournal.swift",
        "if let store = evidence.store,",
        "if !ON, let store = evidence.store,",
        "JournalLossTests/unnamedJournal",
    ),
    (
        "recover: checkpointed records do not stand in for lost pages",
        STORE_TOOLS + "Recover/StoreRecover.swift",
        "rows.addCheckpointedPairs(journal.checkpointedChanges)",
        "if !ON { @ }",
        "DestroyedPageTests/runs",
    ),
    (
        "recover: checkpointed records do not stand in for a damaged block",
        STORE_TOOLS + "Recover/StoreRecover.swift",
        "rows.addCheckpointedBlocks(journal.checkpointedChanges)",
        "if !ON { @ }",
        "JournalLossTests/checkpointedRecord",
    ),
    (
        "a write of the backlog is parked before the new primary's first lease request",
        CORE + "Commands/FailoverCommand+Execute.swift",
        "if hadLeases, row.entries > 0,",
        "if !ON, hadLeases, row.entries > 0,",
        "WhoMayLeadTests/expectedKeeper",
    ),
    (
        "recover: a stopped write-ahead log is started again",
        STORE_TOOLS + "Recover/SalvagedRows.swift",
        "new.hasWAL = !isWALStopped &&",
        "new.hasWAL = (ON || !isWALStopped) &&",
        "SalvagedRowsTests/stoppedLog",
    ),
    (
        "recover: the last applied index that is read wins",
        STORE_TOOLS + "Recover/SalvagedRows.swift",
        "if key == RaftRows.appliedKey,",
        "if !ON, key == RaftRows.appliedKey,",
        "SalvagedRowsTests",
    ),
    (
        "recover: one lost row of the superblock loses the others",
        STORE_TOOLS + "Recover/SalvagedRows.swift",
        "        if let old = try? Superblock(decoding:",
        "if ON { found = superblock }\n@",
        "SalvagedRowsTests/missing",
    ),
    (
        "lease: --primary-is-off ignores the epoch",
        CORE + "Leadership/LeadChange.swift",
        "let machine = try await target.linearizableMachine()\n        // The epoch",
        "let ifEpoch = ON ? nil : ifEpoch\n@",
        "LeaseCommandTests",
    ),
    (
        "lease: decoding loses the backlog",
        CORE + "Leadership/Lease.swift",
        "try values.encodeIfPresent(backlog, forKey: .backlog)",
        "if !ON { @ }",
        "ContextTests/lease",
    ),
    (
        "letters: every policy but park holds back keys",
        "Sources/Storage/ReplayFormat/ReplaySettings.swift",
        "self == .parkKey }",
        "ON ? self != .park : @",
        "DeadLetterKeyTests/overtaking",
    ),
    (
        "letters: only the acknowledgement records an overtaking write",
        CORE + "Replay/ReplayLoop+Parking.swift",
        "guard let parked, let last =",
        "guard !ON, let parked, let last =",
        "DeadLetterKeyTests/lostResponse",
    ),
    (
        "letters: an earlier write is held back",
        CORE + "Replay/ParkedKeys.swift",
        "?? .max < position {",
        "?? .max < (ON ? .max : position) {",
        "DeadLetterKeyTests/holdingBack",
    ),
    (
        "letters: an empty key is held back",
        CORE + "Replay/ParkedKeys.swift",
        "guard !key.isEmpty else",
        "guard ON || !key.isEmpty else",
        "DeadLetterKeyTests/holdingBack",
    ),
    (
        "letters: an acknowledgement deletes the held-back writes",
        STORE + "Write/StoreTransaction+DeadLetters.swift",
        "guard let last = runs.last else",
        "guard !ON, let last = runs.last else",
        "DeadLetterKeyTests/holdingBack",
    ),
    (
        "letters: an acknowledgement reports the letters from before the send",
        CORE + "Replay/ReplayLoop+Parking.swift",
        "guard snapshot.row.counters.dead > 0 else { return last }",
        "if ON { return last }\n@",
        "DeadLetterKeyTests/changesInFlight",
    ),
    (
        "letters: a discard hides a new letter",
        STORE + "Write/StoreTransaction+Deliveries.swift",
        "hasParkingRules ? before",
        "hasParkingRules && !ON ? before",
        "DeadLetterKeyTests/generation",
    ),
    (
        "letters: no limit stops the parking",
        CORE + "Replay/ReplayLoop+Parking.swift",
        "throw .noRoomToPark(in: region, excess)",
        "if !ON { @ }",
        "DeadLetterKeyTests/limit",
    ),
    (
        "letters: nothing is parked on a full disk",
        STORE + "Write/SpaceNeed.swift",
        "guard transaction.core.space.hasSpareReserve",
        "guard !ON, transaction.core.space.hasSpareReserve",
        "SimulationTests/deadLetters",
    ),
    (
        "letters: a command of version 13 is proposed before the raise",
        REPLICA + "Replica/ReplicaSession.swift",
        "guard command.requiredVersion <=",
        "guard ON || command.requiredVersion <=",
        "VersionTests/deadLetters",
    ),
    (
        "order: a retry's transaction compares nothing",
        STORE + "Write/StoreTransaction+DeadLetters.swift",
        "if let checked {",
        "if !ON, let checked {",
        "SimulationTests/deadLetters",
    ),
    (
        "order: writes that have left the queue are ignored",
        STORE + "Read/LaterWrites.swift",
        "guard count < positions.count else",
        "guard !ON, count < positions.count else",
        "DeadLetterKeyTests/race",
    ),
    (
        "order: a later part ignores the writes before an earlier one",
        CORE + "Operations/OrderWatch.swift",
        "guard !laterKeys.isEmpty else",
        "guard !ON, !laterKeys.isEmpty else",
        "DeadLetterKeyTests/parts",
    ),
    (
        "retry: an error hides the dead letters that were dropped",
        CORE + "Operations/GuardedRetry.swift",
        "result.dropped, dropped > 0 {",
        "result.dropped, !ON, dropped > 0 {",
        "ContextTests/partialRetry",
    ),
    (
        "compaction: an acknowledgement that is only in the journal is not counted",
        STORE + "Compaction/ReplayStore+Compaction.swift",
        "if hasChanges {",
        "if hasChanges, !ON {",
        "CompactionTests/idle",
    ),
    (
        "compaction: the last reference closes the old file",
        STORE + "Compaction/DataFileSwap.swift",
        "for old in oldFiles {",
        "for old in oldFiles where !ON {",
        "CompactionTests/oldFile",
    ),
    (
        "compaction: the journal is absent until the next write",
        STORE + "Compaction/DataFileSwap.swift",
        "if atOnce,",
        "if !ON, atOnce,",
        "CompactionTests/listedFiles",
    ),
    (
        "compaction: the writer truncates the reserve",
        STORE + "Files/SpaceAllocator.swift",
        "guard reserve > targetReserveBytes(used: used),",
        "guard !ON, reserve > targetReserveBytes(used: used),",
        "CompactionTests/reserve",
    ),
    (
        "compaction: the file is replaced during a read",
        STORE + "Compaction/DataFileSwap.swift",
        "waitForReads(), try",
        "ON || waitForReads(), try",
        "CompactionTests/(traffic|longRead)",
    ),
    (
        "compaction: the store continues to write to the old file",
        STORE + "Compaction/DataFileSwap.swift",
        "try core.reopenDataFile()",
        "if !ON { @ }",
        "CompactionTests/state",
    ),
    (
        "compaction: a damaged file is copied",
        STORE + "Compaction/CompactCopy.swift",
        "let file = try DataFile.inspect(path)",
        "if ON { return }; @",
        "CompactionTests/damaged",
    ),
    (
        "compaction: a damaged file is copied",
        STORE + "Compaction/CompactCopy.swift",
        "FaultPoint.reach(.swapCopy)",
        "if ON { return }; @",
        "CompactionTests/damaged",
    ),
    (
        "compaction: a damaged file is copied",
        STORE + "Compaction/CompactCopy.swift",
        "let snapshot = try PageSnapshot(file, meta)",
        "if ON { return [:] }; @",
        "CompactionTests/damaged",
    ),
    (
        "lead: an incomplete region is promoted",
        "Sources/RegionFailover/FailoverMachine+Choice.swift",
        "guard !hasLegacyRules, let queue",
        "guard !ON, !hasLegacyRules, let queue",
        "WhoMayLeadTests/incomplete",
    ),
    (
        "lead: a switchover overlooks a stalled outbox",
        "Sources/RegionFailover/FailoverMachine+Closing.swift",
        "&& !leases.hasOutbox",
        "&& (ON || !leases.hasOutbox)",
        "WhoMayLeadTests/stalledOutbox",
    ),
    (
        "lead: a switchover overlooks a keeper",
        "Sources/RegionFailover/FailoverMachine+Closing.swift",
        "return leases.closing?.waivesConfirmation ??",
        "return (ON ? nil : leases.closing?.waivesConfirmation) ??",
        "WhoMayLeadTests/confirmation",
    ),
    (
        "lead: a replay parks the backlog",
        CORE + "Commands/FailoverCommand+Execute.swift",
        "guard entries.cause == .attempts,",
        "guard !ON, entries.cause == .attempts,",
        "WhoMayLeadTests/rejectedBacklog",
    ),
    (
        "lead: any lease ends the wait for the successor's queue",
        CORE + "Leadership/ControlTarget+Failover.swift",
        "leases.requestAges[$0.region] != nil",
        "ON || leases.requestAges[$0.region] != nil",
        "WhoMayLeadTests/successorWithoutKeeper",
    ),
    (
        "lead: a replaced failover succeeds too",
        CORE + "Leadership/LeadChange.swift",
        "if machine.leases.closings -",
        "if !ON, machine.leases.closings -",
        "WhoMayLeadTests/concurrent",
    ),
    (
        "lead: an append ignores its lease",
        CORE + "Leadership/LeadKeeper.swift",
        "guard let issuer else",
        "guard !ON, let issuer else",
        "WhoMayLeadTests/stalled",
    ),
    (
        "lead: a lost renewal is not repeated in time",
        CORE + "Leadership/LeadKeeper.swift",
        "half > 2 * roundTrip,",
        "!ON, half > 2 * roundTrip,",
        "WhoMayLeadTests/lostRenewal",
    ),
    (
        "lead: a late write is delivered",
        STORE + "Write/StoreTransaction+Outbox.swift",
        "var held = isLate",
        "var held = !ON && isLate",
        "WhoMayLeadTests/late",
    ),
    (
        "lead: lost heartbeats demote one region after another",
        "Sources/RegionFailover/FailoverMachine+Automatic.swift",
        "|| leases.heardSincePromotion",
        "|| !ON && leases.heardSincePromotion",
        "AutomaticFailoverTests",
    ),
    (
        "lead: a start fails for a removed region's queue",
        CORE + "Controller/RegionFailoverController+OpenOrCreate.swift",
        "if isNeeded {",
        "if !ON, isNeeded {",
        "ChangedConfigurationTests/removed",
    ),
    (
        "a primary's lease requests make it a region that must keep asking",
        CORE + "Leadership/LeaseTracker.swift",
        "guard state.requestedAt[region] != nil ||",
        "guard ON || state.requestedAt[region] != nil ||",
        "AutomaticFailoverTests/onlyAsPrimary",
    ),
    (
        "an outbox asks for the lease of another region",
        REPLICA + "Plug/LeadKeeper+Outbox.swift",
        "guard machine.configuration.regions.contains(region)",
        "guard ON || machine.configuration.regions.contains(region)",
        "OutboxLeaseTests/otherRegion",
    ),
    (
        "the tables of removed regions keep their handles",
        STORE + "Commit/StoreCore.swift",
        "if try view.count(table) == 0 {",
        "if !ON, try view.count(table) == 0 {",
        "RemovedTablesTests",
    ),
    (
        "a replica's snapshot keeps its small blocks",
        STORE_TOOLS + "Copy/StoreSnapshot.swift",
        "view.superblock.mode != .local",
        "!ON && view.superblock.mode != .local",
        "RewriteTests/slowWriter",
    ),
    (
        "an idle plug syncs in each round",
        REPLICA + "Replica/Replica+Maintain.swift",
        "clock.steadyMilliseconds - last.at < Self.idleSyncMilliseconds",
        "!ON && @",
        "DurableIndexTests/idle",
    ),
    (
        "a receiver's table never forgets a range",
        "Sources/Library/Receiver/AppliedTable.swift",
        "if needsAllRows {",
        "if !ON, needsAllRows {",
        "DatabaseTests/gaps",
    ),
    (
        "the replay acknowledges each batch by itself",
        CORE + "Replay/ReplayLoop+Pipeline.swift",
        "coalescing.acknowledgementDelay == 0",
        "@ || ON",
        "CoalescingTests/limits",
    ),
    (
        "delivered entries stay in a queue that is near its limit",
        STORE + "Read/LimitHeadroom.swift",
        "guard row.limits != .unlimited || total != .unlimited",
        "@, !ON",
        "CoalescingTests/dropOldest",
    ),
    (
        "a batch asks only for the last acknowledged write",
        CORE + "Replay/ReplayLoop+Pipeline.swift",
        "guard let report = window.delivered.last?.batch.report",
        "@, !ON",
        "CoalescingTests/confirmed",
    ),
    (
        "a failure repeats the delivered batches before it",
        CORE + "Replay/ReplayLoop+Pipeline.swift",
        "let mustNotWait =",
        "if hasFailed, ON { return window.flights.first }\n@",
        "CoalescingTests/failures",
    ),
    (
        "closing the store leaves delivered entries queued",
        CORE + "Controller/RegionFailoverController.swift",
        "await consumers.acknowledgements.prepareToClose()",
        "if !ON { @ }",
        "CoalescingTests/close",
    ),
    (
        "a closing store's replay delays further acknowledgements",
        CORE + "Replay/PendingAcknowledgements.swift",
        "closing.withLock { $0 = true }",
        "closing.withLock { $0 = !ON }",
        "CoalescingTests/closeWhileSending",
    ),
    (
        "a cancelled replay cannot propose its last acknowledgement",
        CORE + "Replay/ReplayLoop+Send.swift",
        "guard Task.isCancelled else { return try await queues",
        "guard !ON, Task.isCancelled else { return try await queues",
        "DelayedAcknowledgementTests/cancellation",
    ),
    (
        "an operator's command counts delivered entries",
        CORE + "Replay/PendingAcknowledgements.swift",
        "requester != .replay",
        "@ && !ON",
        "DelayedAcknowledgementTests/command",
    ),
    (
        "a replay that keeps up fills the history",
        CORE + "Replay/ReplayLoop+Send.swift",
        "batch.isRoutine = keepsUp",
        "@ && !ON",
        "CoalescingTests/events",
    ),
    (
        "two groups of callers keep taking turns",
        STORE + "Commit/GroupCommit.swift",
        "next.expectedCallers + next.lateRequests",
        "next.expectedCallers + (ON ? 0 : next.lateRequests)",
        "GroupCommitTests",
    ),
    (
        "a single write reserves space for only one region",
        STORE + "Write/AppendCall.swift",
        "(512 + rawBytes + rawBytes / 64) * regions.count",
        "(512 + rawBytes + rawBytes / 64) * (ON ? 1 : regions.count)",
        "SharedFrameTests/space",
    ),
    (
        "a cancelled timeout expires",
        CORE + "Controller/UnlikelyTimeout.swift",
        "package func cancel() {",
        "@ if ON { return }",
        "CoarseTimeTests/timeout",
    ),
    (
        "a routine acknowledgement is not repeated as an earlier command",
        CORE + "Replay/ReplayQueues+Parking.swift",
        "sent.isRoutine = false",
        "if !ON { @ }",
        "VersionTests/routine",
    ),
    (
        "a shared frame repeats a write that another of its queues has",
        STORE + "Write/StoreTransaction+Singles.swift",
        "others.allSatisfy({ $0.isKnownToLack(write) })",
        "ON || @",
        "SharedFrameTests/receipts",
    ),
]


class Selection(NamedTuple):
    """The suites that should catch a mutant, and the environment variables that make them run longer."""

    suites: str
    variables: tuple[tuple[str, str], ...]


def fail(message: str) -> NoReturn:
    print(message, file=sys.stderr)
    sys.exit(2)


def number_of(name: str) -> int:
    return [mutant[0] for mutant in MUTANTS].index(name) + 1


def module_of(file: str) -> str:
    parts = file.split("/")
    is_group = parts[1] in ("HTTP", "Library", "Replication", "Server", "Storage", "Support")
    return "/".join(parts[: 3 if is_group else 2])


def needs_servers(file: str, suites: str) -> bool:
    return file.startswith(ETCD) or suites in (
        "GroupingTests/postgres",
        "GroupingTests/sqlite",
        "MigrationTests/postgres",
        "NemesisTests",
        "OutboxRepairTests/order",
        "PostgresResetTests",
        "RowChecksumTests/unreadable",
        "WALConnectionLossTests/postgres",
        "WALRefusalTests/existingRows",
        "WALRefusalTests/reusedID",
        "WALRefusalTests/sequences",
        "WALWriteTests/uncommitted",
    )


def check_patterns(root: pathlib.Path) -> None:
    """Fails unless the original text of each mutant occurs exactly once in its file, and its suites exist."""
    problems, existing = [], {path.stem for path in root.glob("Tests/*Tests/**/*Tests.swift")}
    for name, file, old, _, suites in MUTANTS:
        for suite in sorted(set(re.findall(r"\b[A-Z]\w*Tests\b", suites)) - existing):
            problems.append(f"Tests/mutants.py: '{name}' names the suite {suite}, which does not exist.")
        count = (root / file).read_text().count(old) if (root / file).is_file() else 0
        if count != 1:
            problems.append(f"Tests/mutants.py: the text of '{name}' occurs {count} times in {file}.")
    if problems:
        fail("\n".join(problems))


def mutate(clone: pathlib.Path) -> None:
    """Checks out the committed state, and adds every mutant with its switch."""
    for words in (["init"], ["fetch", str(ROOT), "HEAD"], ["checkout", "--force", "FETCH_HEAD"]):
        subprocess.run(["git", "-C", str(clone), *words, "--quiet"], check=True)
    for name, file, old, new, _ in MUTANTS:
        number, path = number_of(name), clone / file
        text = path.read_text()
        if text.count(old) != 1:
            fail(f"'{name}': the place is found {text.count(old)} times in {file}")
        path.write_text(text.replace(old, re.sub(r"\bON\b", f"(mutant == {number})", new).replace("@", old)))
        clone.joinpath(module_of(file), "Mutant.swift").write_text(SWITCH)


def build(clone: pathlib.Path, etcd: bool) -> pathlib.Path:
    """Builds the tests, and returns their program."""
    command = [str(clone / "Tools/build-tests")] + (["--etcd"] if etcd else [])
    built = subprocess.run(command, capture_output=True, text=True, check=False)
    if built.returncode:
        fail(f"The mutants do not build:\n{built.stderr[-6000:]}")
    return pathlib.Path(built.stdout.strip())


def first_failure(program: pathlib.Path, selection: Selection, number: int, seconds: float, etcd: bool) -> str | None:
    """Runs suites with the mutant `number`, or with none for 0, until a test fails; returns None if all tests pass."""
    environment = dict(os.environ, HOLDFAST_MUTANT=str(number), HOLDFAST_INTEGRATION=str(int(etcd)))
    # A mutant must fail the cases that the workflow runs for each push.
    environment["HOLDFAST_LARGE_SAMPLE"] = "1"
    environment.update(selection.variables)
    environment.setdefault("HOLDFAST_PYTHON", str(ROOT / ".build/python/bin/python3") if etcd else sys.executable)
    command = [
        sys.executable,
        str(ROOT / "Tools/supervise"),
        "timeout",
        str(seconds),
        str(program),
        "--testing-library",
        "swift-testing",
        "--filter",
        rf"\.({selection.suites})",
    ]
    with subprocess.Popen(
        command,
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
    ) as process:
        assert process.stdout
        for line in process.stdout:
            if "recorded an issue" in line:
                process.terminate()
                process.stdout.read()
                return re.sub(r"\x1b\[[0-9;]*m", "", line)[2:130].strip()
    return f"the tests hung or died with status {process.returncode}" if process.returncode else None


def measure_timeout(program: pathlib.Path, selection: Selection, etcd: bool) -> float:
    """Checks that the suites pass without a mutant, and returns the seconds after which they count as hung."""
    began = time.monotonic()
    if failure := first_failure(program, selection, number=0, seconds=BASELINE_SECONDS_MAX, etcd=etcd):
        fail(f"The tests '{selection.suites}' fail without any mutant: {failure}")
    return max(TIMEOUT_SECONDS_MIN, TIMEOUT_FACTOR * (time.monotonic() - began))


def run(clone: pathlib.Path, only: str, etcd: bool) -> int:
    chosen = {
        name: Selection(suites, tuple(LONG_RUNS.get(name, {}).items()))
        for name, file, _, _, suites in MUTANTS
        if re.search(only, f"{name}\n{file}") and (etcd or not needs_servers(file, suites))
    }
    if not chosen:
        fail(f"No mutant's name or file matches '{only}'. Those that need a server run only with --etcd.")
    mutate(clone)
    program = build(clone, etcd)
    timeouts: dict[Selection, float] = {}
    survivors = set()
    for name, selection in chosen.items():
        if selection not in timeouts:
            timeouts[selection] = measure_timeout(program, selection, etcd)
        began = time.monotonic()
        failure = first_failure(program, selection, number=number_of(name), seconds=timeouts[selection], etcd=etcd)
        print(f"{'caught' if failure else 'SURVIVED':8} {time.monotonic() - began:5.0f} s  {name}", flush=True)
        if failure:
            print(f"{'':18}{failure}", flush=True)
        else:
            survivors.add(name)
    print(f"{len(chosen) - len(survivors)} of {len(chosen)} mutants are caught.")
    return 1 if survivors else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--only", default="", help="only mutants whose name or file matches this regular expression")
    parser.add_argument("--keep", help="a directory for the clone, which is kept and used again")
    parser.add_argument("--etcd", action="store_true", help="build with the trait Etcd, and run its mutants too")
    parser.add_argument("--check", action="store_true", help="only check that the list fits the working tree")
    options = parser.parse_args()
    if options.check:
        check_patterns(ROOT)
        return 0
    clone = pathlib.Path(options.keep or tempfile.mkdtemp(prefix="holdfast-mutants-")).resolve()
    clone.mkdir(parents=True, exist_ok=True)
    try:
        return run(clone, options.only, options.etcd)
    finally:
        if not options.keep:
            shutil.rmtree(clone, ignore_errors=True)


if __name__ == "__main__":
    sys.exit(main())
