"""The state that the steps of a history share, and the reads with which a user can observe the deployment."""

import collections
import itertools
import os
import random
import re
import threading
from typing import Any, NamedTuple

from commands import Row, Subcommand, parse_rows
from deployment import REGIONS, SPARE, Deployment, wait_for
from entries import Queue, Write
from harness import tool
from history import History, Outcome
from marks import Marks
from oracle import Oracle
from receiver import Snapshot


class Backup(NamedTuple):
    path: str
    # The writes that each region held both before and after the backup, which it must therefore contain.
    writes: dict[str, set[Write]]


class Move(NamedTuple):
    command: Subcommand
    source: str
    target: str
    has_warned: bool


class Copy(NamedTuple):
    """A copy of a stopped store's directory, such as a snapshot of its disk."""

    store: str
    path: str
    writes: dict[str, set[Write]]
    # The epoch, the primary, the regions and the lease's duration at the time of the copy.
    state: Row


class World:
    def __init__(self, history: History, outcome: Outcome, dice: random.Random) -> None:
        self.outcome, self.oracle, self.marks = outcome, Oracle(outcome), Marks(outcome)
        self.deployment = Deployment(outcome, history.has_small_disks)
        # Most steps work on one region, so that they meet.
        self.favourite = dice.choice(["eu", "ap"])
        # The empty origin stands for appends without identities.
        self.origins = dice.choice([["x"], [""], ["x", "y"], ["x", "y", ""]])
        self.write_numbers = itertools.count(1)
        # The application sends one append at a time, so that the order of its writes is defined.
        self.writer = threading.Lock()
        self.appends: list[tuple[list[str], list[Write]]] = []
        self.backups: list[Backup] = []
        self.copies: list[Copy] = []
        self.region_copies: dict[str, list[Snapshot]] = collections.defaultdict(list)
        self.exports: list[tuple[str, list[Row]]] = []
        self.late_acknowledgements: list[Row] = []
        self.failed_moves: list[Move] = []
        self.readers: list[Subcommand] = []
        self.has_log, self.has_limits = False, False
        # Whether a command of this step has an unknown outcome, and so may still take effect during the next one.
        self.is_unsettled = False
        self._queues: dict[str, tuple[Any, Queue]] = {}
        # As of the last audit.
        self._epoch, self._had_log = 1, False

    def state(self) -> Row:
        return parse_rows(self.deployment.get("/state"))[0]

    def lead(self) -> Row:
        return parse_rows(self.deployment.get("/lead"))[0]

    def regions(self) -> dict[str, Row]:
        return {row["region"]: row for row in self.state()["regions"]}

    def marked_regions(self) -> set[str]:
        self.state()  # The metrics of a replica can be stale, unless a linearizable read has made it catch up.
        return set(re.findall(r'holdfast_needs_resync\{region="(\w+)"\} 1', self.deployment.get("/metrics")))

    def epoch_seen_by_receivers(self) -> int:
        """Includes their copies, to which they may go back."""
        copies = itertools.chain(*self.region_copies.values())
        return max(each.epoch for each in [*copies, *(self.deployment.receivers[region] for region in REGIONS)])

    def contents(self) -> dict[str, set[Write]]:
        return {region: set(self.deployment.receivers[region].snapshot().writes) for region in self.regions()}

    def detect_log(self) -> None:
        """Finds out whether the store uses write-ahead replication."""
        self.has_log = tool("replication", "status", self.deployment.nodes[0].url).returncode == 0

    def queue(self, region: str, regions: dict[str, Row] | None = None) -> Queue:
        """Reads a queue, unless its counters and the node's process are those of the last read."""
        if region == SPARE:
            return self._spare_queue()
        row = (regions or self.regions()).get(region)
        if row is None:
            self._queues.pop(region, None)
            return Queue()
        version = (row, self.deployment.nodes[0].process.pid)
        known_version, queue = self._queues.get(region, (None, Queue()))
        if known_version != version:
            # The replay turns entries into dead letters meanwhile, so only this order of reads misses none.
            is_same = (
                known_version is not None and known_version[1] == version[1] and queue.next_position == row["next"]
            )
            entries = {n: write for n, write in queue.entries.items() if is_same and n >= row["head"]}
            if len(entries) != row["entries"]:
                entries = self._entries(region, row["next"])
            queue = Queue(entries, self._letters(region, row["next"]), row["next"])
            self._queues[region] = version, queue
        return queue

    def _entries(self, region: str, end: int) -> dict[int, Write]:
        """`GET /batches` would be faster, but the node would count the entries as handed out."""
        command = ["records", self.deployment.nodes[0].url, "--region", region, "--to", end - 1, "--values", "base64"]
        attempts = []

        def succeeds() -> bool:
            attempts.append(tool(*command))
            return attempts[-1].returncode == 0 or region not in self.regions()

        wait_for("holdfast records keeps failing", succeeds, lambda: attempts[-1].stderr)
        return {row["position"]: Write.decode(row) for row in parse_rows(attempts[-1].stdout)}

    def _letters(self, region: str, end: int) -> dict[int, Write]:
        found, start, path = {}, 1, f"/dlq?region={region}&values=base64"
        while start < end and (page := parse_rows(self.deployment.get(f"{path}&from={start}&max=4096"))):
            found.update({row["position"]: Write.decode(row) for row in page})
            start = page[-1]["position"] + 1
        return found

    def _spare_queue(self) -> Queue:
        if not os.path.exists(SPARE):
            return Queue()
        version = [file.stat().st_mtime_ns for file in os.scandir(SPARE) if "lock" not in file.name.lower()]
        if SPARE not in self._queues or self._queues[SPARE][0] != version:
            rows = parse_rows(tool("dump", SPARE, "--entries-only").stdout)
            self._queues[SPARE] = version, Queue({row["position"]: Write.decode(row) for row in rows})
        return self._queues[SPARE][1]

    def queues(self) -> dict[str, Queue]:
        """Reads all queues. It starts again if the request of an interrupted command adds entries meanwhile."""
        while True:
            regions = self.regions()
            queues = {region: self.queue(region, regions) for region in [*REGIONS, SPARE]}
            if all(queues[region].next_position == row["next"] for region, row in self.regions().items()):
                return queues

    def audit(self) -> None:
        state, queues = self.state(), self.queues()
        self.oracle.check_primary(state["epoch"], state["actingPrimary"])
        receivers = self.deployment.receivers
        for region, receiver in receivers.items():
            # Under write-ahead replication, the full queue of a marked region drops entries whatever its policy.
            self.oracle.accounts[region].may_overflow |= self.has_log and self.has_limits
            # A rebuilt database has writes that were never delivered to it.
            self.oracle.accounts[region].notices.removed.update(receiver.database.writes)
        marked = self.marked_regions()
        for region in REGIONS:
            self.oracle.check_mark(region, region in marked, self.has_log)
        self._audit_new_marks(marked)
        self._follow_losses(state, queues)
        self._epoch, self._had_log = state["epoch"], self.has_log
        self.oracle.audit(queues, {region: each.arrivals for region, each in receivers.items()}, self._overflows)
        if not self.is_unsettled:
            self.oracle.end_step()
        self.is_unsettled = False

    def _audit_new_marks(self, marked: set[str]) -> None:
        for region in self.marks.new(marked):
            account = self.oracle.accounts[region]
            if self._has_found_loss(region):
                account.expect_mark()
            self.marks.check_cause(region, account.notices.may_mark)
        for region in marked:
            receiver = self.deployment.receivers[region]
            self.oracle.accounts[region].has_had_loss |= receiver.has_reported_loss
            receiver.has_reported_loss = False

    def _has_found_loss(self, region: str) -> bool:
        """Whether the store has a reason to mark a region although no command of this step has announced that."""
        account = self.oracle.accounts[region]
        if (self.has_log or self._had_log) and (self.marks.may_diverge or account.may_overflow):
            return True
        receiver = self.deployment.receivers[region]
        if (self.has_log or self._had_log) and account.skipped.difference(receiver.database.writes):
            # The store finds the gap only when it delivers a later entry.
            return True
        if receiver.has_reported_loss:
            return True
        if self._epoch < self.marks.lost_epoch and self.state()["epoch"] > self._epoch:
            return True
        return account.may_overflow and bool(self._overflows(region))

    def _follow_losses(self, state: Row, queues: dict[str, Queue]) -> None:
        present = {row["region"] for row in state["regions"]}
        for region in REGIONS:
            losses = self.marks.losses[region]
            losses.recover(queues[region].held.values())
            if self.oracle.accounts[region].notices.clears_mark or region not in present:
                # The operator has copied the data to the region, or has to do so after adding it.
                del self.marks.losses[region]
            elif self.has_log:
                losses.hide()

    def _overflows(self, region: str) -> list[Row]:
        """A loss at a limit counts as reported if `lost` lists it and the region is marked."""
        if not (self.has_log or self.oracle.accounts[region].notices.clears_mark or region in self.marked_regions()):
            return []
        rows = Subcommand("holdfast lost", self.deployment.nodes[0].url, "--region", region).run(self.outcome).rows
        newest = max((row["queue"] for row in rows), default=0)
        rows = [row for row in rows if row["queue"] == newest and row["reason"] in ("dropped", "expired")]
        return [{"first": row["first"], "last": row["through"]} for row in rows]
