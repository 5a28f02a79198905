"""The lease of one process. It follows LeadKeeper.swift; Documentation/Failover.md explains the protocol."""

import contextlib
import copy
import json
import logging
import secrets
import sys
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from typing import NamedTuple, Self

from ._client import Client, Primary
from ._errors import Error, NotPrimary, Rejected, Unavailable
from ._leased_write import LeasedWrite
from ._process import ForkBarrier, PerProcess, start_thread_safely
from ._transport import Transport, target

logger = logging.getLogger("holdfast")

NODE_WAIT_SECONDS = 5


class Lease:
    """Renews a region's lease in a background thread, and admits writes only while that region is the primary.

    Start one in every process that can write, in all regions. Its requests are also the region's heartbeats. A forked
    child gets a lease of its own at its first use. Two regions never write at the same time, provided that each write
    ends within half of the deployment's `leaseMs`, which is one second by default.

    `is_drained` returns whether everything that the region has committed is in the queues, for example because its
    outbox is empty. A switchover waits for this. It runs in the background thread. Omit it if each write appends
    before its block ends.
    """

    def __init__(self, client: Client, region: str, *, is_drained: Callable[[], bool] = lambda: True) -> None:
        self.region = region
        self._transport, self._is_drained = client._transport, is_drained
        self._keeper: PerProcess[_Keeper] | None = None

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *_: object) -> None:
        self.close()

    def start(self) -> Self:
        """Starts renewing, without waiting for the first response."""
        self._keeper = self._keeper or PerProcess(lambda: _Keeper(self._transport, self.region, self._is_drained))
        start_thread_safely(lambda: self._keeper and self._keeper.get())
        return self

    def close(self) -> None:
        """Refuses new writes, and returns once the lease request in flight has ended."""
        keeper, self._keeper = self._keeper, None
        if keeper:
            keeper.get().stop()

    @property
    def primary(self) -> Primary | None:
        """The primary in the node's latest response, which can be outdated. Use it to redirect clients."""
        response = keeper.get().response if (keeper := self._keeper) else None
        return response.primary if response else None

    @contextlib.contextmanager
    def write(self, *, wait: float | None = None) -> Iterator[int]:
        """Runs the block if at least half of a lease remains, and gives it the lease's epoch.

        Otherwise it raises `NotPrimary`, or `Rejected` if the node refuses the region's name or the token. By default,
        it waits up to 5 s for the node to respond, but not for a backlog or a change of primary, because the receiver
        may need this very thread to end those. With `wait`, it waits up to that many seconds for any of the three.

        While the block runs, an append through the lease's client expects that epoch unless it names its own, so a
        block that has stalled through a failover gets `StaleEpoch`. This covers all threads of this process, so appends
        that must not be fenced need a client of their own. Pass the epoch yourself to another client or process.
        """
        if (keepers := self._keeper) is None:
            message = f"Region '{self.region}' wrote nothing: its lease is not running. Use 'with', or call start()."
            raise NotPrimary(message, "notLeader")
        keeper = keepers.get()
        write = LeasedWrite(self._transport, keeper.writes)
        try:
            write.enter(keeper.begin_write(write, wait))
            yield write.epoch
        finally:
            # This is one atomic call, so an exception from a signal handler cannot leave the write registered.
            keeper.writes.discard(write)


def _now() -> float:
    """Seconds on a clock that keeps running while a Linux machine is suspended, as the node's wait does."""
    if sys.platform == "linux":
        return time.clock_gettime(time.CLOCK_BOOTTIME)
    return time.monotonic()


class _Response(NamedTuple):
    primary: Primary
    valid_seconds: float
    again_seconds: float
    closing: int | None
    asks_drained: bool
    backlog: int | None

    @classmethod
    def decode(cls, body: bytes) -> Self:
        fields = json.loads(body)
        primary = Primary(fields["actingPrimary"], fields["epoch"])
        valid, again = fields["validMs"] / 1000, fields["againMs"] / 1000
        return cls(primary, valid, again, fields.get("closing"), fields["asksDrained"], fields.get("backlog"))


class _Keeper:
    """The renewing thread of one process, and the state that it shares with the writers."""

    def __init__(self, transport: Transport, region: str, is_drained: Callable[[], bool]) -> None:
        self._transport, self._region, self._is_drained = transport, region, is_drained
        self._process = 1 + secrets.randbits(52)
        self._timeouts = 0
        # How long the last successful request took, in seconds.
        self._round_trip = 0.0
        self._stopped, self._fork_barrier = threading.Event(), ForkBarrier()
        # The blocks of `Lease.write` that are running. They are added under the lock.
        self.writes: set[object] = set()
        transport.running_writes.append(weakref.ref(self.writes, transport.running_writes.remove))
        # The lock guards the fields below it. It is taken directly, because `with` on a condition runs Python code, in
        # which an exception from a signal handler would leak the lock.
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self.response: _Response | None = None
        self._failure: Exception | None = None
        # The epoch of the last usable lease, and the time until which a write may begin.
        self._epoch, self._until = 0, 0.0
        self._thread = threading.Thread(target=self._run, name="holdfast-lease", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        with self._lock:
            self._stopped.set()
            self._changed.notify_all()
        self._thread.join()

    def begin_write(self, write: object, wait: float | None) -> int:
        deadline = _now() + (NODE_WAIT_SECONDS if wait is None else wait)
        with self._lock:
            while self._stopped.is_set() or _now() >= self._until:
                response, left = self.response, deadline - _now()
                is_elsewhere = response and response.primary.region != self._region and response.closing is None
                needs_receiver = response and (response.closing is not None or response.backlog is not None)
                if left <= 0 or is_elsewhere or (needs_receiver and wait is None) or self._stopped.is_set():
                    raise self._refusal()
                self._changed.wait(min(left, 60))
            self.writes.add(write)
            return self._epoch

    def _refusal(self) -> Error:
        response = self.response
        if self._stopped.is_set():
            reason = "its lease is closed."
        elif isinstance(self._failure, Rejected):
            return copy.copy(self._failure)
        elif self._failure:
            reason = f"it has no lease. The last request failed: {self._failure}"
        elif response and response.closing is not None:
            reason = f"the primary '{response.primary.region}' is being replaced. Try again in a moment."
        elif response and response.primary.region != self._region:
            reason = f"region '{response.primary.region}' is the primary. Send the write there."
        elif response and response.backlog is not None:
            writes = "1 write" if response.backlog == 1 else f"{response.backlog} writes"
            reason = f"it must first apply its queue of {writes}. See 'holdfast queues URL'."
        elif response and not response.valid_seconds:
            reason = "the node grants it no lease. See 'holdfast doctor URL'."
        else:
            reason = "it has no lease, because the node has not responded in time."
        error = NotPrimary(f"Region '{self._region}' wrote nothing: {reason}", "notLeader")
        error.primary = response.primary.region if response else None
        return error

    def _run(self) -> None:
        drained = None
        while not self._stopped.is_set():
            sent = _now()
            response = self._renew(drained, sent)
            # A confirmation is valid only for the very next request. Any later response may have granted a new lease,
            # under which this process may have written again.
            confirmed, drained = drained, None
            if response and response.asks_drained and self._has_drained():
                drained = response.closing
                if drained != confirmed:
                    continue
            self._stopped.wait(sent + self._interval - _now())

    @property
    def _interval(self) -> float:
        return min(self.response.again_seconds, 600) if self.response else 0.1

    def _renew(self, drained: int | None, sent: float) -> _Response | None:
        seen = self.response.primary.epoch if self.response else None
        path = target("/lead", region=self._region, process=self._process, drained=drained, epochSeen=seen)
        try:
            response, sent = self._request_lease(path, sent)
            if seen is not None and response.primary.epoch < seen:
                message = (
                    f"The node is in epoch {response.primary.epoch}, but was in epoch {seen}, so it has lost data."
                )
                raise Unavailable(f"{message} Restore it with 'holdfast restore'.", "staleEpoch")
        except Exception as error:
            if isinstance(error, Error) and error.code == "timeout":
                self._timeouts += 1
            if self._failure is None:
                logger.warning("A lease request failed; retrying: %s", error, exc_info=not isinstance(error, Error))
            with self._lock:
                self._failure = error
            return None
        self._round_trip = _now() - sent
        if self._failure:
            logger.warning("The lease requests of region '%s' succeed again.", self._region)
        with self._lock:
            self.response, self._failure, self._timeouts = response, None, 0
            if response.valid_seconds > 0 and response.backlog is None:
                # Counting from before the request means that a slow response can only shorten the lease.
                self._epoch, self._until = response.primary.epoch, sent + response.valid_seconds / 2
            elif response.asks_drained or response.primary.epoch != self._epoch:
                self._until = 0
            self._changed.notify_all()
        return response

    def _request_lease(self, path: str, sent: float) -> tuple[_Response, float]:
        """Returns the response, and the time at which its request was sent.

        A renewal first gets half of the time for which writes may still begin. That leaves the other half for a second
        attempt, so a single lost request stops no write. The timeout of any other attempt doubles after each expiry, so
        that a region with slow handshakes still gets through.
        """
        half = (self._until - sent) / 2
        if half > 2 * self._round_trip and half >= self._interval:
            try:
                return self._attempt(path, half), sent
            except Error as error:
                if error.code != "timeout" or self._stopped.is_set():
                    raise
            sent = _now()
        return self._attempt(path, max(1 << min(self._timeouts, 4), 8 * self._interval)), sent

    def _attempt(self, path: str, seconds: float) -> _Response:
        with self._fork_barrier.lock:
            return self._transport.attempt("POST", path, _Response.decode, seconds)

    def _has_drained(self) -> bool:
        with self._lock:
            if self.writes:
                return False
        try:
            return self._is_drained()
        except Exception:
            logger.exception("is_drained failed, so the switchover keeps waiting")
            return False
