#!/usr/bin/env python3
"""Breaks one promise of the store or of a replica at a time, and expects a test suite to fail.

    Tests/mutants.py [--only WORD] [--keep DIRECTORY] [--etcd]

Clones the committed state of the repository, gives each fault below a switch, and builds the clone once. It then runs
the suites that should find a fault, with one switch set at a time. The script needs the programs that Tools/test
installs; --etcd adds the faults that only a real etcd shows, and needs those of 'Tools/test --integration'. Exit
status: 0 if every mutant is caught, 1 if one survives, 2 if the list does not fit the source or a suite fails anyway.
"""

import argparse
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from typing import NoReturn

ROOT = pathlib.Path(__file__).resolve().parent.parent
STORE = "Sources/Storage/ReplayStore/"
REPLICA = "Sources/Replication/RaftApply/"
ETCD = "Sources/Replication/EtcdLog/"
SWITCH = """
private import Glibc

@usableFromInline let mutant: Int = {
    guard let text = unsafe getenv("HOLDFAST_MUTANT") else { return 0 }
    return Int(unsafe String(cString: text)) ?? 0
}()
"""

# (name, file, original text, replacement, suites of which at least one must fail)
# In a replacement, ON is true while the mutant is active, and @ stands for the original text.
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
        "try storeSeen()",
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
        STORE + "Write/StoreTransaction+Drain.swift",
        "queue.row.needsResync = true",
        "if !ON { @ }",
        "ContainedDamageTests",
    ),
    (
        "a copy is not synced before it takes the store's place",
        "Sources/Storage/StoreTools/Copy/StoreBuilder.swift",
        "try engine { () throws(LMDBError) in try environment.sync() }\n        FaultPoint.reach(.buildSync)",
        "if !ON { try engine { () throws(LMDBError) in try environment.sync() } }\nFaultPoint.reach(.buildSync)",
        "PowerVerbTests",
    ),
    (
        "a copy's commits and its file are not synced before it takes the store's place",
        "Sources/Storage/StoreTools/Copy/StoreBuilder.swift",
        "private func syncAll() throws(HoldfastError) {",
        "@\nif ON { return }",
        "PowerVerbTests",
    ),
    (
        "the new name is not synced after the swap",
        "Sources/Storage/StoreTools/Copy/StoreCompact.swift",
        "try system { () throws(SystemError) in try FileSystem.syncDirectory(path) }",
        "if !ON { @ }",
        "PowerVerbTests",
    ),
    (
        "a copy is not compared before it takes the store's place",
        "Sources/Storage/StoreTools/Copy/StoreCompact.swift",
        "try verify(destination, file, superblock, carried)",
        "if !ON { @ }",
        "MistakeTests|CarriedTests",
    ),
    (
        "a store goes on after a commit of which nobody knows",
        STORE + "Write/Transactor.swift",
        "if failure.isOutcomeUnknown { collector.poison(",
        "if !ON, failure.isOutcomeUnknown { collector.poison(",
        "FileFaultTests|VanishedTests",
    ),
    (
        "the name of a replica's new state is not synced before it counts",
        REPLICA + "StateMachine/ReplicaDirectory.swift",
        "            try file.sync()\n            try FileSystem.rename(next",
        "if !ON { try file.sync() }\ntry FileSystem.rename(next",
        "SnapshotInstallTests",
    ),
    (
        "a checkpoint names the record before its last one",
        STORE + "Write/StoreCore+Persist.swift",
        "record: journal.last, transaction: transaction)",
        "record: journal.last - (ON ? min(journal.last, 1) : 0), transaction: transaction)",
        "StoreModelTests",
    ),
    (
        "a checkpoint beside transactions frees the records after it",
        STORE + "Write/StoreCore+Persist.swift",
        "journal.free(through: running.record)",
        "journal.free(through: ON ? journal.last : running.record)",
        "PowerLossTests",
    ),
    (
        "a checkpoint beside transactions frees its records before it has ended",
        STORE + "Write/StoreCore+Persist.swift",
        "        beginLater()\n",
        "@if ON { journal.free(through: journal.last) }\n",
        "PowerLossTests",
    ),
    (
        "the files of a new journal are removed after a commit that may name them",
        STORE + "Write/StoreCore+Persist.swift",
        "if hasNewJournal, !error.isOutcomeUnknown {",
        "if hasNewJournal, ON || !error.isOutcomeUnknown {",
        "FileFaultTests",
    ),
    (
        "a damaged last key of a queue stays before an append",
        STORE + "Write/StoreTransaction.swift",
        "try correctLastKey(last, of: queue)",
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
        "a reader adds an older journal to a newer checkpoint",
        STORE + "Write/StoreCore.swift",
        "if number == checkpoint { return tail }",
        "if number == checkpoint || ON && number > checkpoint { return tail }",
        "StoreJournalTests",
    ),
    (
        "a running copy gets journal records after a transaction that bypassed the journal",
        STORE + "Write/StoreCore+Persist.swift",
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
        STORE + "Write/Transactor.swift",
        "if work.onlyRemoves, !core.space.makeRoomToRemove(",
        "if !ON, work.onlyRemoves, !core.space.makeRoomToRemove(",
        "FullAcknowledgeTests|FullDiskTests",
    ),
    (
        "the data file has no space for the changes in the journal",
        STORE + "Write/Transactor.swift",
        "makeRoom(for: work.appends.calls, adding, pending: core.tail.size)",
        "makeRoom(for: work.appends.calls, adding, pending: ON ? 0 : core.tail.size)",
        "FullAcknowledgeTests",
    ),
    (
        "a page is believed whose rows do not fill it",
        "Sources/Storage/Pages/Page.swift",
        "left == 0 && node == span.count",
        "ON || @",
        "HiddenRowsTests|PageHeaderTests|StructureTests",
    ),
    (
        "what a reader read is of its commit, whatever was written meanwhile",
        "Sources/Storage/Pages/PageFile.swift",
        "newest <= meta.transaction || newest - meta.transaction == 1",
        "ON || @",
        "LookTests|LiveDumpTests|StaleReaderTests",
    ),
    (
        "a replica applies a log that has another command where its last one was",
        REPLICA + "Replica/Replica.swift",
        "for try await delivery in log.entries(after: index - 1) {",
        "if ON { return }\n@",
        "ReplicaTests/wentBackAndOn|NodeTests/wentBack",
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
        REPLICA + "Replica/Replica+Maintain.swift",
        "through = min(max(slowest, cut ?? 0), try await log.newestSnapshot()?.index ?? 0)",
        "@\nif ON { through = max(slowest, cut ?? 0) }",
        "ReplicaTests/quiet",
    ),
    (
        "no snapshot is made for a member that cannot get the newest one",
        REPLICA + "Replica/Replica+Maintain.swift",
        "return wanted.isMissed(missing)",
        "@ && !ON",
        "ReplicaTests/snapshotGone",
    ),
    (
        "nobody is told which snapshot a member misses",
        REPLICA + "Replica/Replica+Maintain.swift",
        "missingSnapshot: missingSnapshot\n",
        "missingSnapshot: ON ? nil : missingSnapshot\n",
        "ReplicaTests/snapshotGone",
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
        "look.kvs.first?.createRevision == election.revision else { return }",
        "ON || @",
        "LeadTests/revoked",
    ),
]


def fail(message: str) -> NoReturn:
    print(message, file=sys.stderr)
    sys.exit(2)


def mutate(clone: pathlib.Path) -> None:
    """Checks out the committed state, and adds every mutant with its switch."""
    for words in (["init"], ["fetch", str(ROOT), "HEAD"], ["checkout", "--force", "FETCH_HEAD"]):
        subprocess.run(["git", "-C", str(clone), *words, "--quiet"], check=True)
    for number, (name, file, old, new, _) in enumerate(MUTANTS, start=1):
        path = clone / file
        text = path.read_text()
        if text.count(old) != 1:
            fail(f"'{name}': the place is found {text.count(old)} times in {file}")
        path.write_text(text.replace(old, re.sub(r"\bON\b", f"(mutant == {number})", new).replace("@", old)))
        clone.joinpath(*file.split("/")[:3], "Mutant.swift").write_text(SWITCH)


def build(clone: pathlib.Path, etcd: bool) -> pathlib.Path:
    """Builds the tests, and returns their program."""
    scratch = ".build-etcd" if etcd else ".build-tests"
    # The options of Tools/test, which compile fastest.
    command = ["swift", "build", "--build-tests", "-debug-info-format", "none", "--scratch-path", scratch]
    command += ["--configuration", "release", "-Xswiftc", "-Onone", "-Xswiftc", "-enable-testing", "-Xcc", "-O1"]
    if etcd:
        command += ["--traits", "Etcd,ServiceLifecycleSupport"]
    built = subprocess.run(command, cwd=clone, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    if built.returncode:
        fail(f"The mutants do not build:\n{built.stdout[-6000:]}")
    return clone / scratch / "release/holdfastPackageTests.xctest"


def first_failure(program: pathlib.Path, number: int, suites: str, etcd: bool) -> str | None:
    """Runs suites with one mutant, or with none for 0, until a test fails; returns None if all of them pass."""
    environment = dict(os.environ, HOLDFAST_MUTANT=str(number), HOLDFAST_INTEGRATION=str(int(etcd)))
    if etcd:
        environment.setdefault("HOLDFAST_PYTHON", str(ROOT / ".build/python/bin/python3"))
    command = ["timeout", "900", str(program), "--testing-library", "swift-testing", "--filter", rf"\.({suites})"]
    with subprocess.Popen(
        command,
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        start_new_session=True,
    ) as process:
        assert process.stdout
        for line in process.stdout:
            if "recorded an issue" in line:
                os.killpg(process.pid, signal.SIGKILL)
                return re.sub(r"\x1b\[[0-9;]*m", "", line)[2:130].strip()
    return f"the tests hung or died with status {process.returncode}" if process.returncode else None


def run(clone: pathlib.Path, only: str, etcd: bool) -> int:
    chosen = [
        (number, name, suites)
        for number, (name, file, _, _, suites) in enumerate(MUTANTS, start=1)
        if (only in name or only in file) and (etcd or not (file.startswith(ETCD) or suites == "NemesisTests"))
    ]
    if not chosen:
        fail(f"No mutant has '{only}' in its name or file. Those that need etcd run only with --etcd.")
    mutate(clone)
    program = build(clone, etcd)
    if failure := first_failure(program, 0, "|".join(suites for _, _, suites in chosen), etcd):
        fail(f"The tests fail without any mutant: {failure}")
    survivors = 0
    for number, name, suites in chosen:
        began = time.monotonic()
        failure = first_failure(program, number, suites, etcd)
        survivors += failure is None
        print(f"{'caught' if failure else 'SURVIVED':8} {time.monotonic() - began:5.0f} s  {name}", flush=True)
        if failure:
            print(f"{'':18}{failure}", flush=True)
    print(f"{len(chosen) - survivors} of {len(chosen)} mutants are caught.")
    return 1 if survivors else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--only", default="", help="only mutants whose name, or file, has this word")
    parser.add_argument("--keep", help="a directory for the clone, which is kept and used again")
    parser.add_argument("--etcd", action="store_true", help="build with the trait Etcd, and run its mutants too")
    options = parser.parse_args()
    clone = pathlib.Path(options.keep or tempfile.mkdtemp(prefix="holdfast-mutants-")).resolve()
    clone.mkdir(parents=True, exist_ok=True)
    try:
        return run(clone, options.only, options.etcd)
    finally:
        if not options.keep:
            shutil.rmtree(clone, ignore_errors=True)


if __name__ == "__main__":
    sys.exit(main())
