"""A region that follows the delivery protocol, records what it applies, and fails on request."""

import contextlib
import enum
import http.server
import select
import threading
import time
from typing import NamedTuple

from commands import Row, parse_rows
from database import Database
from entries import Arrival, Write, identity_of


class Mode(enum.StrEnum):
    UP = "up"
    DOWN = "down"
    SLOW = "slow"  # Keeps each batch in flight for a while before it applies it.
    FORGETFUL = "forgetful"  # Applies each batch, but its response is lost.


class Snapshot(NamedTuple):
    """A backup of a region's data."""

    writes: frozenset[Write]
    identities: frozenset[str]
    epoch: int


class Receiver(http.server.ThreadingHTTPServer):
    request_queue_size = 64

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/"
        self.mode, self.pipelines = Mode.UP, False
        self.rejected_keys: list[str] = []
        self.arrivals: list[Arrival] = []
        self.database = Database(self.apply)
        self.streams: dict[str, int] = {}
        self.epoch = 0  # The highest that it has seen.
        self.confirmed: Write | None = None  # The last write for which it has given a receipt.
        # Whether it has told the store of a write that it has lost by going back. The audit resets this.
        self.has_reported_loss = False
        self._writes: set[Write] = set()
        self._identities: set[str] = set()
        self._lost_identities: set[str] = set()
        self.changed = threading.Condition()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def behave(self, mode: Mode, rejected_keys: list[str]) -> None:
        with self.changed:
            self.mode, self.rejected_keys = mode, rejected_keys
            self.changed.notify_all()

    def apply(self, row: Row, sent_at: float = 0) -> None:
        with self.changed:
            self.arrivals.append(arrival := Arrival(Write.decode(row), time.monotonic(), sent_at, identity_of(row)))
            self._writes.add(arrival.write)
            self._identities.add(arrival.identity)

    def lacks(self, identity: str) -> bool:
        """Answers the store's question. If it names a write that was never applied, its mark has no cause."""
        is_missing = identity not in self._identities
        self.has_reported_loss |= is_missing and identity in self._lost_identities
        return is_missing

    def snapshot(self) -> Snapshot:
        with self.changed:
            return Snapshot(frozenset(self._writes), frozenset(self._identities), self.epoch)

    def go_back(self, copy: Snapshot) -> set[Write]:
        """Restarts on a backup, and returns the writes that it loses."""
        with self.changed:
            lost = self._writes - copy.writes
            self._lost_identities |= self._identities - copy.identities
            self._writes, self._identities, self.epoch = set(copy.writes), set(copy.identities), copy.epoch
            self.streams.clear()
            return lost


class _Handler(http.server.BaseHTTPRequestHandler):
    server: Receiver
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_POST(self) -> None:
        self.sent_at = time.monotonic()
        self.results: dict[str, object] = {}
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        with self.server.changed:
            status, answer = self._receive(body)
        self.send_response_only(status)
        for name, value in self.results.items() if status == 200 else []:
            self.send_header(name, str(value))
        if self.server.pipelines:
            self.send_header("Holdfast-Window", "4")
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer.encode())

    do_OPTIONS = do_POST

    def _receive(self, body: str) -> tuple[int, str]:
        region = self.server
        if body:
            region.changed.wait_for(lambda: region.mode != Mode.SLOW, timeout=1)
        stream, after = self.headers.get("Holdfast-Stream", ""), int(self.headers.get("Holdfast-After", 0))
        if not region.changed.wait_for(lambda: region.streams.get(stream, 0) >= after, timeout=0.3):
            return 425, ""
        # A batch whose sender has hung up is rolled back, because no store can know what becomes of it.
        if region.mode == Mode.DOWN or select.select([self.connection], [], [], 0)[0]:
            return 503, ""
        rows, answer = parse_rows(body.removeprefix("replicate ")), ""
        self.results["Holdfast-Epoch"] = region.epoch = max(region.epoch, int(self.headers["Holdfast-Epoch"]))
        if (confirmed := self.headers["Holdfast-Confirmed"]) and region.lacks(confirmed):
            self.results["Holdfast-Missing"] = confirmed
        if body.startswith("replicate "):
            answer = region.database.receive(rows[0], rows[1:])
        elif any(row["key"] in region.rejected_keys for row in rows):
            return 422, ""
        else:
            self._commit(stream, rows)
        return (504, "") if region.mode == Mode.FORGETFUL else (200, answer)

    def _commit(self, stream: str, rows: list[Row]) -> None:
        for row in rows:
            self.server.apply(row, self.sent_at)
            self.server.streams[stream] = max(self.server.streams.get(stream, 0), row["position"])
        if rows:
            self.results["Holdfast-Applied"] = f"{rows[-1]['region']}/{rows[-1]['position']}"
            self.server.confirmed = Write.decode(rows[-1])
        self.server.changed.notify_all()
