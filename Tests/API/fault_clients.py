"""The clients of the table of faults, which use the load balancer and record when each promise was last broken."""

import contextlib
import http.client
import threading
import time
from collections.abc import Callable

from harness import Receiver, Response, ask, writes

# The primary is us. The queue of eu is pushed, that of ap is pulled, and that of sa keeps its writes.
DEPLOYMENT = {"local": "us", "regions": ["us", "eu", "ap", "sa"], "suspectAfterMs": 10_000}
# A client gives up on a request after this time, and a write must have arrived this long after it was acknowledged.
PATIENCE_SECONDS = 2


class Clients:
    """A writer, a lease holder, a pull consumer and the regions' heartbeats, each on a thread."""

    def __init__(self, url: str, receiver: Receiver) -> None:
        self.url, self.receiver = url, receiver
        self.beating = ["us", "eu", "ap", "sa"]
        self.is_writing = True
        # Whether the deployment may refuse appends with 507.
        self.may_be_full = False
        # When each write was acknowledged, in the order of the keys k1, k2 and so on.
        self.acknowledged: list[float] = []
        self.has_open_write = False
        self.pulled: list[str] = []
        # For each promise, when it was last seen broken and how.
        self.broken: dict[str, tuple[float, str]] = {}
        self._through = 0
        for step in self._write, self._beat, self._lease, self._pull, self._watch_deliveries:
            threading.Thread(target=self._repeat, args=[step], daemon=True).start()

    @property
    def pushed(self) -> list[str]:
        return [key for key, _ in self.receiver.received]

    @property
    def last_broken(self) -> float:
        return max((moment for moment, _ in self.broken.copy().values()), default=0)

    @staticmethod
    def _repeat(step: Callable[[], None]) -> None:
        while True:
            step()
            time.sleep(0.5)

    def _ask(self, promise: str, method: str, path: str, body: str = "") -> Response | None:
        response = None
        with contextlib.suppress(OSError, http.client.HTTPException):
            response = ask(self.url, method, path, body, timeout=PATIENCE_SECONDS)
        if response and response.status == 200:
            return response
        if not (response and response.status == 507 and promise == "appends" and self.may_be_full):
            self.broken[promise] = (time.monotonic(), response.text if response else "no response")
        return None

    def _write(self) -> None:
        if not self.is_writing and not self.has_open_write:
            return
        self.has_open_write = True
        if self._ask("appends", "POST", "/append?region=eu&region=ap&region=sa", writes([len(self.acknowledged) + 1])):
            self.acknowledged.append(time.monotonic())
            self.has_open_write = False

    def _beat(self) -> None:
        for region in self.beating:
            # Like a real client, try again at once, which reaches the next replica.
            any(self._ask("heartbeats", "POST", f"/heartbeat?region={region}") for _ in range(2))

    def _lease(self) -> None:
        response = self._ask("leases", "POST", "/lead?region=us&process=1")
        if response and response.json["validMs"] <= 0:
            self.broken["leases"] = (time.monotonic(), response.text)

    def _pull(self) -> None:
        if response := self._ask("reads", "GET", "/batches?region=ap"):
            self.pulled += [line["key"] for line in response.lines]
            self._through = max([self._through, *(line["position"] for line in response.lines)])
        if self._through:
            self._ask("acknowledgements", "POST", f"/acknowledge?region=ap&through={self._through}")

    def _watch_deliveries(self) -> None:
        due = sum(moment < time.monotonic() - PATIENCE_SECONDS for moment in self.acknowledged)
        if due and f"k{due}" not in self.pushed:
            self.broken["deliveries"] = (time.monotonic(), f"k{due} has not arrived")
