"""Compares what became of each write with what the user was told. It does no I/O, and has no model of the commands.

During a step, the actions write what the commands have announced into `Account.notices`. After the step, `audit` gets
the content of the queues and the arrivals at the receivers.

The histories check these properties, here and in the actions:

- After each step, every acknowledged write is queued, parked or delivered, unless its removal was reported. A write
  that was dropped as replaced has a newer one.
- A write that was refused does not arrive. Nor does one that was reported as deleted, unless the result had a warning
  and the write had been sent by then.
- Writes arrive in order. A key goes back to an older value only with `--force`, or after a warning if the newer write
  was not in the queue.
- The store gives no two writes the same identity, and a resync mark lasts until it is cleared, also through a move. A
  move marks its source.
- A region that lacks writes because it or the store has gone back is marked, and no mark appears without a cause.
  `marks.py` has the details. A planned move of a store keeps its epoch.
- A move that stopped at a limit can be repeated, and a retry queues a dead letter if one fits.
- The command that a plan prints removes no more than the plan listed.
- No two regions hold a lease at once, and a restore does not give the lease to a former primary.
- Every dump loads, every backup passes a deep check, and a reader sees each position once.
- No node exits by itself. Once the faults are healed, appends succeed, all queues drain, and the replicas agree.
"""

import collections
import dataclasses
from collections.abc import Callable
from typing import NamedTuple

from commands import Row
from entries import Arrival, Queue, Write
from history import Outcome

# A node can send a batch a moment after it has read it.
SEND_DELAY_SECONDS = 2


@dataclasses.dataclass
class Requeue:
    """A command that may put old writes at the end of a queue."""

    command: str
    target: str
    has_warned: bool
    selects: Callable[[Write], bool] = lambda _: True
    is_forced: bool = False


class Deletion(NamedTuple):
    time: float
    command: str
    has_warned: bool = False


@dataclasses.dataclass
class Notices:
    """What the commands of one step have announced about one region."""

    # The writes that may leave the store, and how many may do so without having been named.
    removed: set[Write] = dataclasses.field(default_factory=set)
    removed_count: float = 0
    # How many writes may leave because a newer one has replaced them.
    replaced_count: float = 0
    deleted: dict[Write, Deletion] = dataclasses.field(default_factory=dict)
    resent: set[Write] = dataclasses.field(default_factory=set)
    requeues: list[Requeue] = dataclasses.field(default_factory=list)
    clears_mark: bool = False
    may_mark: bool = False


class Account:
    """The promises that hold for one region."""

    def __init__(self) -> None:
        self.notices = Notices()
        self.queue = Queue()  # As of the last audit.
        self.owed: set[Write] = set()  # Acknowledged, and not yet known to have left the store.
        self.offered: set[Write] = set()  # Sent for this region, and not refused.
        self.arrived: set[Write] = set()
        self.identities: dict[str, Write] = {}
        self.deleted: dict[Write, Deletion] = {}
        self.requeued_by: dict[Write, str] = {}
        self.forced: set[Write] = set()  # The user has said that their order does not matter.
        self.warned: set[Write] = set()  # The user was told that these can overwrite values that the store cannot see.
        self.seen_ahead: dict[Write, set[Write]] = {}  # The entries that the command which requeued a write could see.
        self.may_overflow = False  # The user has asked for dropOldest.
        self.skipped: set[Write] = set()  # Entries of a write-ahead log that the user has taken out of the queue.
        self.is_marked = False
        self.was_moved_from = False  # A move marks its source, and that mark is not passed on to a target.
        self.has_had_loss = False  # There has been a cause for a mark that a move does pass on.
        self.arrivals_seen = 0
        self.restart_order()

    def expect_mark(self) -> None:
        """Notes that the region may have lost writes during this step."""
        self.notices.may_mark = self.has_had_loss = True

    def go_back(self) -> None:
        """Follows a restore, which brings back the writes that were deleted or overtaken since the backup."""
        self.queue, self.deleted, self.notices, self.is_marked = Queue(), {}, Notices(), False
        self.expect_mark()
        self.restart_order()

    def restart_order(self) -> None:
        """Forgets the order of earlier arrivals, for a store that has announced that it knows nothing of them."""
        self.applied: dict[str, set[Write]] = collections.defaultdict(set)
        self.last_in_order = 0


class Oracle:
    def __init__(self, outcome: Outcome) -> None:
        self.accounts: dict[str, Account] = collections.defaultdict(Account)
        # The writes whose age the application itself has hidden, by appending them late or under a used identity.
        self.misdated: set[Write] = set()
        self._outcome, self._violate = outcome, outcome.violate
        self.primaries: dict[int, str] = {}
        self.lease_ends: dict[str, float] = {}

    def audit(
        self, queues: dict[str, Queue], arrivals: dict[str, list[Arrival]], overflows: Callable[[str], list[Row]]
    ) -> None:
        """`overflows` returns the ranges of positions that the store reports as dropped at a limit."""
        # Two overlapping commands can pass a write on twice, in either order.
        for region in [*queues, *queues]:
            self._follow_requeues(region, queues)
        for region in queues:
            self.check_arrivals(region, arrivals[region])
        for region in queues:
            self._check_conservation(region, queues, overflows)
        for region, queue in queues.items():
            self.accounts[region].queue, self.accounts[region].owed = queue, set(queue.held.values())

    def end_step(self) -> None:
        for account in self.accounts.values():
            account.notices = Notices()

    def _follow_requeues(self, region: str, queues: dict[str, Queue]) -> None:
        source, queue = self.accounts[region], queues[region]
        stayed = {write for _, write in source.queue.held.items() & queue.held.items()}
        stayed -= {write for _, write in source.queue.held.items() - queue.held.items()}
        stayed -= source.notices.resent
        for requeue in source.notices.requeues:
            target = self.accounts[requeue.target]
            writes = set(filter(requeue.selects, source.owed | source.notices.resent))
            if target is source:
                writes -= stayed
            target.offered |= writes
            target.notices.resent |= writes
            target.requeued_by |= dict.fromkeys(writes, requeue.command)
            target.forced |= writes if requeue.is_forced else writes & source.forced
            target.warned |= writes if requeue.has_warned else writes & source.warned
            ahead = {write for _, write in target.queue.entries.items() & queues[requeue.target].entries.items()}
            # A move keeps the order of its source, also if the user has been warned of that order.
            ahead_of_warned = ahead if target is source else ahead - source.offered
            for write in writes - set(target.queue.entries.values()):
                target.seen_ahead[write] = ahead_of_warned if write in source.warned else ahead

    def check_arrivals(self, region: str, arrivals: list[Arrival]) -> None:
        account = self.accounts[region]
        self._outcome.checked["deletion"] += len(account.notices.deleted.keys() - account.deleted.keys())
        account.deleted |= account.notices.deleted
        for write in account.notices.resent:
            account.deleted.pop(write, None)
        for arrival in arrivals[account.arrivals_seen :]:
            account.arrivals_seen += 1
            write, identity = arrival.write, arrival.identity
            if write not in account.offered:
                self._violate("a write arrives that was refused or never sent", f"{write} in {region}")
            if "." in identity and account.identities.setdefault(identity, write) != write:
                self._violate("two writes get the same identity", f"{write} and {account.identities[identity]}")
            if write in account.deleted:
                self._check_deleted(region, arrival, account.deleted[write])
            # Delivery is at least once, so a receiver ignores a write that it already has.
            if write not in account.arrived:
                account.arrived.add(write)
                self._check_order(region, write)

    def _check_deleted(self, region: str, arrival: Arrival, deletion: Deletion) -> None:
        if arrival.time <= deletion.time:
            return
        if deletion.has_warned and arrival.sent_at < deletion.time + SEND_DELAY_SECONDS:
            self._outcome.excused["deletion"] += 1
        else:
            kind = f"a write arrives that {deletion.command} reported as deleted"
            self._violate(kind, f"{arrival.write} in {region}")

    def _check_order(self, region: str, write: Write) -> None:
        account = self.accounts[region]
        newer = {other for other in account.applied[write.key] if other > write}
        account.applied[write.key].add(write)
        self._outcome.checked["order of requeued writes"] += write in account.requeued_by
        if newer:
            unexcused = set() if write in account.forced or write in self.misdated else newer - self.misdated
            if write in account.warned:
                unexcused &= account.seen_ahead.get(write, set())
            if unexcused:
                cause = account.requeued_by.get(write) or account.requeued_by.get(max(unexcused), "delivery")
                self._violate(f"{cause} takes a key back", f"{write} after {max(unexcused)} in {region}")
            self._outcome.excused["order of requeued writes"] += write in account.requeued_by and not unexcused
        if write not in account.requeued_by and write not in self.misdated:
            if write.number < account.last_in_order:
                self._violate("writes arrive out of order", f"{write} after {account.last_in_order} in {region}")
            account.last_in_order = write.number

    def check_mark(self, region: str, is_marked: bool, has_log: bool) -> None:
        """Under write-ahead replication, a mark goes away by itself once the region's database fits the log."""
        account = self.accounts[region]
        self._outcome.checked["resync mark"] += account.is_marked
        if account.is_marked and not is_marked and not account.notices.clears_mark:
            self._violate("a resync mark disappears", region)
        account.is_marked = is_marked and (account.is_marked or not has_log)

    def _check_conservation(self, region: str, queues: dict[str, Queue], overflows: Callable[[str], list[Row]]) -> None:
        missing, allowance, places = set(self.accounts[region].owed), 0.0, [region]
        for place in places:
            account = self.accounts[place]
            places += {requeue.target for requeue in account.notices.requeues} - set(places)
            missing -= {*queues[place].held.values(), *account.arrived, *account.notices.removed}
            allowance += account.notices.removed_count
        for place in places:
            account = self.accounts[place]
            if len(missing) > allowance and account.may_overflow:
                ranges = overflows(place)
                missing -= set(account.queue.at(ranges).values())
                # Entries that came and went since the last audit can only be counted.
                start = account.queue.next_position
                allowance += sum(len(range(max(start, row["first"]), row["last"] + 1)) for row in ranges)
        kind, replaced_count = (
            "acknowledged writes vanish",
            sum(self.accounts[p].notices.replaced_count for p in places),
        )
        if replaced_count:
            replaced = self._replaced(missing, places, queues)
            if len(missing - replaced) > allowance:
                kind, missing = "a write is dropped as replaced, but none is newer", missing - replaced
            else:
                allowance += replaced_count
        if len(missing) > allowance:
            detail = f"{len(missing)} for {region}, such as {sorted(missing)[:8]}; {allowance:.0f} were announced"
            self._violate(kind, detail)

    def _replaced(self, writes: set[Write], places: list[str], queues: dict[str, Queue]) -> set[Write]:
        """Those of the writes whose key has had a newer write in one of the places, or a misdated one."""
        rivals: set[Write] = set()
        for place in places:
            account = self.accounts[place]
            rivals |= {*account.owed, *account.arrived, *account.notices.resent, *queues[place].held.values()}
        newest = {write.key: write for write in sorted(rivals)}
        replaced = {write for write in writes if newest[write.key] > write}
        doubtful = {write.key for write in rivals & self.misdated}
        excused = {write for write in writes - replaced if write.key in doubtful}
        self._outcome.checked["dropped as replaced"] += len(writes)
        self._outcome.excused["dropped as replaced"] += len(excused)
        return replaced | excused

    def check_primary(self, epoch: int, primary: str) -> None:
        if self.primaries.setdefault(epoch, primary) != primary or epoch < max(self.primaries):
            self._violate("an epoch is used twice", f"{primary} in epoch {epoch}, after {self.primaries}")

    def check_lease(self, region: str, received_at: float, ends_at: float) -> None:
        for other, end in list(self.lease_ends.items()):
            if other != region and received_at < min(end, ends_at):
                self._violate("two regions hold a lease", f"{region} and {other}")
        self.lease_ends[region] = ends_at
