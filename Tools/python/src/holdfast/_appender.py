"""Sends appends, and combines those of concurrent callers into one request, as a database combines commits."""

import contextlib
import json
import operator
import threading
import time
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from ._errors import Error, Full, OutcomeUnknown, Rejected, StaleEpoch
from ._numbering import Numbering
from ._transport import Transport
from ._writes import Identity, Write, add_boundary, add_identity, encode_write

# A request waits at most this long for the one in flight, so a slow link or a frozen replica gets parallel requests.
TURN_SECONDS = 0.02
GROUP_BYTES_MAX = 256 << 10


class Receipt(NamedTuple):
    """What one queue did with the last attempt of an append."""

    region: str
    accepted: int
    first: int
    """The position of the first accepted write."""
    duplicates: list[int]
    """The indices of the writes that the queue already had, possibly from an earlier attempt of the same call."""
    dropped: int
    """The number of entries that the queue's overflow policy has dropped. Of combined calls, only one reports them."""


_receipt_fields = operator.itemgetter(*Receipt._fields)


class _Call:
    def __init__(self, writes: list[Write]) -> None:
        self.began, self.writes = time.monotonic(), writes
        # Each caller encodes its own writes, so that an invalid one raises in that caller's thread.
        self.encoded = [encode_write(write) for write in writes]
        self.size = sum(map(len, self.encoded))
        self.unnumbered = [index for index, write in enumerate(writes) if write.identity is None]
        # The sequence numbers of those writes. They are assigned just before the first attempt.
        self.numbers = range(0)
        # The result of a combined request. If both are None, that request was refused or never sent.
        self.receipts: list[Receipt] | None = None
        self.failure: Error | None = None

    def body(self, origin: str, *, is_shared: bool) -> bytes:
        objects = self.encoded.copy()
        for index, number in zip(self.unnumbered, self.numbers, strict=True):
            objects[index] = add_identity(objects[index], origin, number)
        if is_shared:
            objects = [add_boundary(each, continues=index < len(objects)) for index, each in enumerate(objects, 1)]
        return b",".join(objects)

    def identified_writes(self, origin: str) -> list[Write]:
        numbers = iter(self.numbers)
        return [each._replace(identity=each.identity or Identity(origin, 1, next(numbers))) for each in self.writes]


class _Group:
    """The calls of one request. The thread of the first call sends it, and holds `running` until it has ended."""

    def __init__(self) -> None:
        self.calls: list[_Call] = []
        self.size, self.sender = 0, threading.get_ident()
        self.running = threading.Lock()


class Appender:
    """The appends of one client and process to one set of regions.

    Calls that arrive while a request is in flight share the next one, so a lone caller does not wait. A shared request
    is attempted once. If that fails, each caller continues alone, and gets the result of its own writes.
    """

    def __init__(self, transport: Transport, numbering: Numbering) -> None:
        self._transport, self._numbering = transport, numbering
        self._lock = threading.Lock()
        # The latest request holds this lock until it has ended.
        self._turn = threading.Lock()
        # The group that still takes calls, for each path, which contains the epoch.
        self._open: dict[str, _Group] = {}
        self._stale_path = ""

    def append(self, path: str, writes: list[Write]) -> list[Receipt]:
        call, own = _Call(writes), _Group()
        # Unlike a `finally` block, `with` releases a lock wherever a signal handler raises.
        with own.running:
            if (group := self._join(path, call, own)) is own:
                with self._taking_turns():
                    self._close(path, own)
                    if len(own.calls) == 1:
                        return self._send_alone(path, call)
                    self._send_together(path, own.calls)
        # The waiting threads wake one after another, which is faster than all of them competing for the GIL.
        with group.running:
            pass
        if call.receipts is not None:
            return call.receipts
        # An interrupted sender may have left its group open.
        self._close(path, group)
        with self._taking_turns():
            return self._send_alone(path, call)

    def _join(self, path: str, call: _Call, new: _Group) -> _Group:
        with self._lock:
            group = self._open.get(path)
            # A signal handler must not wait for the thread that it has interrupted.
            if group is None or group.size + call.size > GROUP_BYTES_MAX or group.sender == new.sender:
                group = self._open[path] = new
            group.calls.append(call)
            group.size += call.size
            return group

    def _close(self, path: str, group: _Group) -> None:
        with self._lock:
            if self._open.get(path) is group:
                del self._open[path]

    @contextlib.contextmanager
    def _taking_turns(self) -> Iterator[None]:
        """Waits for the previous request. Each has its own lock, so one that is never released delays only the next."""
        turn = threading.Lock()
        with turn:
            previous, self._turn = self._turn, turn
            previous.acquire(timeout=TURN_SECONDS)
            yield

    def _send_alone(self, path: str, call: _Call) -> list[Receipt]:
        resumes = (call.failure, call.began) if call.failure else None
        try:
            with self._numbered(path, [call]) as body:
                return self._transport.request("POST", path, _decode_receipts, body, resumes)
        except OutcomeUnknown as error:
            error.writes = call.identified_writes(self._numbering.origin)
            error.retryable = error.retryable and not call.unnumbered
            error.add_note("To retry without queueing anything twice, append this error's 'writes'.")
            raise

    def _send_together(self, path: str, calls: Sequence[_Call]) -> None:
        # This remains if an exception such as KeyboardInterrupt ends the sender's call.
        failure: Error | None = OutcomeUnknown("A request was interrupted.", "outcomeUnknown")
        for call in calls:
            call.failure = failure
        try:
            with self._numbered(path, calls) as body:
                seconds = self._transport.first_attempt_seconds
                receipts = self._transport.attempt("POST", path, _decode_receipts, seconds, body)
            start = 0
            for call in calls:
                call.receipts = [_share(each, start, len(call.writes), call is calls[-1]) for each in receipts]
                start += len(call.writes)
        except Error as error:
            # A refusal may concern only another caller's writes.
            failure = None if isinstance(error, (Rejected, Full)) else error
            for call in calls:
                call.failure = failure

    @contextlib.contextmanager
    def _numbered(self, path: str, calls: Sequence[_Call]) -> Iterator[bytes]:
        """Yields the body of a request. The numbers that it assigns are given back after a conclusive refusal."""
        new, is_stale = [call for call in calls if not call.numbers], path == self._stale_path
        numbers = rest = self._numbering.take(sum(len(call.unnumbered) for call in new))
        for call in new:
            call.numbers, rest = rest[: len(call.unnumbered)], rest[len(call.unnumbered) :]
        try:
            yield b"[%b]" % b",".join([call.body(self._numbering.origin, is_shared=len(calls) > 1) for call in calls])
        except (Rejected, Full) as error:
            if _is_conclusive(error, is_stale):
                # In this order, an interrupt cannot leave a call with numbers that another one will get.
                for call in new:
                    call.numbers = range(0)
                self._numbering.give_back(numbers)
            if isinstance(error, StaleEpoch):
                self._stale_path = path
            raise


def _is_conclusive(refusal: Rejected | Full, was_stale: bool) -> bool:
    """Whether no queue has the request's identities, even if a proxy has sent the request twice.

    If the first copy was accepted, the second can still meet a new epoch or a full disk. The next write with those
    identities would then be dropped as a duplicate. A queue's limit is conclusive, because duplicates do not count.
    """
    if isinstance(refusal, Full):
        return refusal._is_queue_limit
    if isinstance(refusal, StaleEpoch):
        return was_stale
    return refusal.code == "tls" or (refusal.status in (400, 401, 403, 413) and refusal.code != "identityConflict")


def _decode_receipts(body: bytes) -> list[Receipt]:
    receipts = [Receipt(*_receipt_fields(fields)) for fields in json.loads(body.decode())]
    if not receipts:
        raise ValueError("The response has no receipt.")
    return receipts


def _share(receipt: Receipt, start: int, count: int, reports_drops: bool) -> Receipt:
    """The part of a combined request's receipt that belongs to `count` writes from the index `start`."""
    first, duplicates = receipt.first + start, []
    for index in receipt.duplicates:
        if index < start:
            first -= 1
        elif index < start + count:
            duplicates.append(index - start)
    return Receipt(receipt.region, count - len(duplicates), first, duplicates, receipt.dropped if reports_drops else 0)
