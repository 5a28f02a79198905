"""The identities that the client assigns to writes."""

import secrets
import threading
from collections.abc import Hashable

from ._process import PerProcess

REFUSED_RANGES_MAX = 1024


class Numbering:
    """One origin and its sequence numbers. The origin is random, so processes need no coordination or stored state."""

    def __init__(self) -> None:
        self.origin = f"py-{secrets.token_hex(12)}"
        self._lock = threading.Lock()
        self._next = 1
        # The start of each range that was given back while later numbers were in use, by the number after its end.
        self._refused: dict[int, int] = {}

    def take(self, count: int) -> range:
        with self._lock:
            self._next += count
            return range(self._next - count, self._next)

    def give_back(self, numbers: range) -> None:
        """Frees numbers that no queue has accepted, which would otherwise leave a permanent gap.

        They are used again only if all later numbers are free too, because `dlq retry` and `move` take a higher number
        as evidence of a newer write.
        """
        if not numbers:
            return
        with self._lock:
            if len(self._refused) >= REFUSED_RANGES_MAX:
                self._refused.clear()
            self._refused[numbers.stop] = numbers.start
            while self._next in self._refused:
                self._next = self._refused.pop(self._next)


_numberings = PerProcess(dict[Hashable, Numbering])


def numbering_for(queues: Hashable) -> Numbering:
    """Each set of queues has its own origin, because a queue that saw only some numbers would need a row per gap."""
    return _numberings.get().setdefault(queues, Numbering())
