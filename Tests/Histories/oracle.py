"""Compares what became of each write with what the user was told. It does no I/O, and has no model of the commands.

During a step, the actions write what the commands have announced into `Account.notices`. After the step, `audit` gets
the content of the queues and the arrivals at the receivers.
"""

import collections
import dataclasses
import math
from collections.abc import Callable

from commands import Row
from entries import Arrival, Queue, Write
from history import Outcome


@dataclasses.dataclass
class Requeue:
    """A command that may put old writes at the end of a queue."""

    command: str
    target: str
    has_warned: bool
    selects: Callable[[Write], bool] = lambda _: True


@dataclasses.dataclass
class Notices:
    """What the commands of one step have announced about one region."""

    # The writes that may leave the store, and how many may do so without having been named.
    removed: set[Write] = dataclasses.field(default_factory=set)
    removed_count: float = 0
    # The writes that were reported as deleted without a warning, with the time and the command.
    deleted: dict[Write, tuple[float, str]] = dataclasses.field(default_factory=dict)
    resent: set[Write] = dataclasses.field(default_factory=set)
    requeues: list[Requeue] = dataclasses.field(default_factory=list)
    clears_mark: bool = False


class Account:
    """The promises that hold for one region."""

    def __init__(self) -> None:
        self.notices = Notices()
        self.queue = Queue()  # As of the last audit.
        self.owed: set[Write] = set()  # Acknowledged, and not yet known to have left the store.
        self.offered: set[Write] = set()  # Sent for this region, and not refused.
        self.arrived: set[Write] = set()
        self.deleted: dict[Write, tuple[float, str]] = {}
        self.requeued_by: dict[Write, str] = {}
        self.may_be_late: set[Write] = set()  # The user was warned that these can overwrite newer values.
        self.may_overflow = False  # The user has asked for dropOldest.
        self.arrivals_seen = 0
        self.restart_order()

    def go_back(self) -> None:
        """Follows a restore, which brings back the writes that were deleted or overtaken since the backup."""
        self.queue, self.deleted, self.notices = Queue(), {}, Notices()
        self.restart_order()

    def restart_order(self) -> None:
        """Forgets the order of earlier arrivals, for a store that has announced that it knows nothing of them."""
        self.newest: dict[str, Write] = {}
        self.last_in_order = 0


class Oracle:
    def __init__(self, outcome: Outcome) -> None:
        self.accounts: dict[str, Account] = collections.defaultdict(Account)
        self._violate = outcome.violate
        self._primaries: dict[int, str] = {}
        self.lease_ends: dict[str, float] = {}

    def audit(
        self, queues: dict[str, Queue], arrivals: dict[str, list[Arrival]], overflows: Callable[[str], list[Row]]
    ) -> None:
        """`overflows` returns the ranges of positions that the store reports as dropped at a limit."""
        # Two overlapping commands can pass a write on twice, in either order.
        for region in [*queues, *queues]:
            self._follow_requeues(self.accounts[region], queues[region])
        for region in queues:
            self.check_arrivals(region, arrivals[region])
        for region in queues:
            self._check_conservation(region, queues, overflows)
        for region, queue in queues.items():
            self.accounts[region].queue, self.accounts[region].owed = queue, set(queue.held.values())

    def end_step(self) -> None:
        for account in self.accounts.values():
            account.notices = Notices()

    def _follow_requeues(self, source: Account, queue: Queue) -> None:
        stayed = {write for _, write in source.queue.held.items() & queue.held.items()}
        stayed -= {write for _, write in source.queue.held.items() - queue.held.items()}
        for requeue in source.notices.requeues:
            target = self.accounts[requeue.target]
            writes = set(filter(requeue.selects, source.owed | source.notices.resent))
            if target is source:
                writes -= stayed
            target.offered |= writes
            target.notices.resent |= writes
            target.requeued_by |= dict.fromkeys(writes, requeue.command)
            target.may_be_late |= writes if requeue.has_warned else writes & source.may_be_late

    def check_arrivals(self, region: str, arrivals: list[Arrival]) -> None:
        account = self.accounts[region]
        account.deleted |= account.notices.deleted
        for write in account.notices.resent:
            account.deleted.pop(write, None)
        for write, time in arrivals[account.arrivals_seen :]:
            account.arrivals_seen += 1
            if write not in account.offered:
                self._violate("a write arrives that was refused or never sent", f"{write} in {region}")
            deleted_at, command = account.deleted.get(write, (math.inf, ""))
            if time > deleted_at:
                self._violate(f"a write arrives that {command} reported as deleted", f"{write} in {region}")
            # Delivery is at least once, so a receiver ignores a write that it already has.
            if write not in account.arrived:
                account.arrived.add(write)
                self._check_order(region, write)

    def _check_order(self, region: str, write: Write) -> None:
        account = self.accounts[region]
        newest = account.newest[write.key] = max(write, account.newest.get(write.key, write))
        if write in account.may_be_late:
            return
        if newest != write:
            cause = account.requeued_by.get(write) or account.requeued_by.get(newest, "delivery")
            self._violate(f"{cause} takes a key back without a warning", f"{write} after {newest} in {region}")
        if write not in account.requeued_by:
            if write.number < account.last_in_order:
                self._violate("writes arrive out of order", f"{write} after {account.last_in_order} in {region}")
            account.last_in_order = write.number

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
        if len(missing) > allowance:
            detail = f"{len(missing)} for {region}, such as {sorted(missing)[:8]}; {allowance:.0f} were announced"
            self._violate("acknowledged writes vanish", detail)

    def check_primary(self, epoch: int, primary: str) -> None:
        if self._primaries.setdefault(epoch, primary) != primary or epoch < max(self._primaries):
            self._violate("an epoch is used twice", f"{primary} in epoch {epoch}, after {self._primaries}")

    def check_lease(self, region: str, received_at: float, ends_at: float) -> None:
        for other, end in list(self.lease_ends.items()):
            if other != region and received_at < min(end, ends_at):
                self._violate("two regions hold a lease", f"{region} and {other}")
        self.lease_ends[region] = ends_at
