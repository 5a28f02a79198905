"""Checks that a region is marked `needsResync` if going back has cost it writes, and never without a cause.

A write is lost if a store goes back to a copy that does not have it queued, or a region to one that has not applied it.
Writes that an operator has removed are not lost. The store cannot notice a loss in the following cases, so the actions
report it as hidden. The files of a store have been put back, no keeper or receiver tells it of a later epoch, and the
region still has the write that it had confirmed to the copy. Or a region has gone back, and the store that could have
noticed is replaced with a copy whose primary is that region, or starts a write-ahead log.
"""

import collections
import dataclasses
from collections.abc import Iterable

from entries import Write
from history import Outcome

LOSS_CHECK = "mark after going back"


@dataclasses.dataclass
class Losses:
    """What one region may lack, since its data was last copied."""

    lost: set[Write] = dataclasses.field(default_factory=set)
    hidden: set[Write] = dataclasses.field(default_factory=set)

    def hide(self) -> None:
        self.hidden |= self.lost
        self.lost = set()

    def reveal(self) -> None:
        self.lost |= self.hidden
        self.hidden = set()

    def recover(self, writes: Iterable[Write]) -> None:
        """A write that is queued again will arrive, unless its removal is reported like that of any other."""
        self.lost.difference_update(writes)
        self.hidden.difference_update(writes)


class Marks:
    def __init__(self, outcome: Outcome) -> None:
        self.losses: dict[str, Losses] = collections.defaultdict(Losses)
        # The highest epoch that a receiver had seen when the files of the store were put back.
        self.lost_epoch = 0
        # Whether something has happened to a write-ahead log after which a database may not fit it.
        self.may_diverge = False
        self._outcome = outcome
        self._marked: set[str] = set()

    def new(self, marked: set[str]) -> set[str]:
        """Returns the regions that were not marked at the last call."""
        new, self._marked = marked - self._marked, marked
        return new

    def check_cause(self, region: str, has_cause: bool) -> None:
        self._outcome.checked["cause of a new mark"] += 1
        if not has_cause:
            self._outcome.violate("a resync mark appears without a cause", region)

    def unreported(self, contents: dict[str, set[Write]], marked: set[str]) -> dict[str, list[Write]]:
        """The lost writes of the regions that lack some, but have no mark."""
        lacking = {region: sorted(self.losses[region].lost - writes) for region, writes in contents.items()}
        return {region: writes for region, writes in lacking.items() if writes and region not in marked}

    def check_end(self, contents: dict[str, set[Write]], marked: set[str]) -> None:
        """`contents` has the writes that each region has applied, after all queues have drained."""
        for region, writes in contents.items():
            losses = self.losses[region]
            self._outcome.checked[LOSS_CHECK] += bool((losses.lost | losses.hidden) - writes)
            self._outcome.excused[LOSS_CHECK] += bool(losses.hidden - writes) and region not in marked
        if unreported := self.unreported(contents, marked):
            detail = {region: writes[:8] for region, writes in unreported.items()}
            self._outcome.violate("a region lacks writes after going back, but has no mark", detail)
