"""The processes and disks under test: a local node or three replicas on etcd, and a receiver for each region."""

import contextlib
import functools
import itertools
import os
import pathlib
import shutil
import signal
import time
from collections.abc import Callable, Iterator

from harness import Node, mount_disk, start_etcd
from history import Outcome, Stuck
from receiver import Receiver

REGIONS = ["us", "eu", "ap", "sa"]
# The name of a second store, which no node serves, and of the region that it queues writes for.
SPARE = "spare"


def holds_within(seconds: float, condition: Callable[[], object]) -> bool:
    began = time.monotonic()
    while not condition():
        waited = time.monotonic() - began
        if waited > seconds:
            return False
        time.sleep(0.01 + waited / 8)
    return True


def wait_for(violation: str, condition: Callable[[], object], detail: Callable[[], object] = str) -> None:
    if not holds_within(60, condition):
        raise Stuck(violation, detail())


class Deployment:
    def __init__(self, outcome: Outcome, has_small_disks: bool) -> None:
        self.receivers = {region: Receiver() for region in [*REGIONS, SPARE]}
        self.nodes: list[Node] = []
        self.is_replicated = False
        self._outcome, self._has_small_disks = outcome, has_small_disks
        self._stopped: set[Node] = set()
        self._numbers = itertools.count(1)

    def new_name(self, stem: str) -> str:
        return f"{stem}{next(self._numbers)}"

    def new_disk(self) -> str:
        """An empty directory for a node."""
        os.mkdir(path := self.new_name("store"))
        if self._has_small_disks:
            mount_disk(path, mebibytes=32)
        return path

    @functools.cached_property
    def _etcd(self) -> str:
        return start_etcd(pathlib.Path("etcd"))[1]

    def log_options(self, store: str) -> list[str]:
        """The options of the cluster whose first replica has that directory."""
        return ["--etcd", self._etcd, "--prefix", f"{store}/"]

    def replace(self, store: str, is_replicated: bool) -> None:
        """Starts new nodes in place of the stopped ones: the first on `store`, and the others on empty disks."""
        self.is_replicated, self.nodes = is_replicated, []
        for name in ["r1", "r2", "r3"] if is_replicated else ["local"]:
            options = [f"--region={region}={self.receivers[region].url}" for region in REGIONS]
            # No load balancer has to notice a shutdown, and the delay would let every request finish before it.
            options.append("--shutdown-delay=0")
            if is_replicated:
                options += ["--name", name, "--maintenance=500", "--retain-entries=16", *self.log_options(store)]
            with self._starting():
                self.nodes.append(Node(pathlib.Path(self.new_disk() if self.nodes else store), *options))

    def start(self) -> None:
        """Starts the stopped nodes, and waits until all nodes are ready."""
        for node in self.nodes:
            if node in self._stopped:
                with self._starting():
                    node.start()
                self._stopped.remove(node)
        for node in self.nodes:
            self.get("/ready", node)

    @contextlib.contextmanager
    def _starting(self) -> Iterator[None]:
        try:
            yield
            self._outcome.count("holdfast-node run", has_effect=True)
        except AssertionError as log:
            raise Stuck("a node does not start", str(log)[-1500:]) from None

    def stop(self, by: signal.Signals, only: Node | None = None) -> None:
        self.check_running()
        for node in [only] if only else self.nodes:
            self._outcome.note(f"{by.name} to the node on {node.directory}")
            self._stopped.add(node)
            if node.stop(by) not in (0, -by):
                self._outcome.violate("a node fails during its shutdown", node.log[-1500:])

    def check_running(self) -> None:
        for node in self.nodes:
            if node not in self._stopped and node.process.poll() is not None:
                raise Stuck("a node exits by itself", f"code {node.process.returncode}: {node.log[-1500:]}")

    def get(self, path: str, node: Node | None = None) -> str:
        """Reads from a node, and retries while it is unavailable. An unknown region reads as empty."""
        status, text = 0, ""

        def responds() -> bool:
            nonlocal status, text
            self.check_running()
            with contextlib.suppress(OSError):
                status, _, text = (node or self.nodes[0]).ask("GET", path)
            return status == 200 or "unknownRegion" in text

        wait_for(f"GET {path.partition('?')[0]} keeps failing", responds, lambda: text)
        return text if status == 200 else ""

    @contextlib.contextmanager
    def full_disks(self, nodes: list[Node], free_bytes: int) -> Iterator[None]:
        self._outcome.note(f"{free_bytes} bytes are left on {', '.join(str(node.directory) for node in nodes)}")
        for node in nodes:
            with open(node.directory / "filler", "wb") as filler, contextlib.suppress(OSError):
                os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(node.directory).free - free_bytes)
        yield
        for node in nodes:
            (node.directory / "filler").unlink()
        self.start()
