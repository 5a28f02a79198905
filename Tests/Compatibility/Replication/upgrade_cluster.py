"""The replicas, the etcd cluster and the load of upgrade_replicas.py."""

import contextlib
import http.client
import http.server
import json
import os
import random
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Container, Iterator
from pathlib import Path
from typing import Any

from upgrade_checks import ANCIENT, TIMEOUT_SECONDS, ancient_report, ask_socket, check, harness, say

REGIONS = ["us", "eu", "ap", "log"]
# The origin and the sequence number of a write.
Identity = tuple[str, int]


def wait_until(description: str, condition: Callable[[], object], seconds: float = TIMEOUT_SECONDS) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        check(time.monotonic() < deadline, f"timed out waiting until {description}")
        time.sleep(0.2)


def write_line(origin: str, sequence: int, value: str) -> str:
    write = {"origin": origin, "incarnation": 1, "sequence": sequence, "key": f"k{sequence % 97}", "value": value}
    return json.dumps(write)


class Replica(harness.Node):
    """A node that can be restarted with another program."""

    def __init__(self, directory: Path, program: Path, *options: str) -> None:
        self.name = directory.name
        self.program = program
        self.is_running = False
        super().__init__(directory, "--name", self.name, *options)

    def start(self) -> None:
        """Launches the program without waiting for it, because an outdated replica may stop before it responds."""
        self._command[0] = self.program
        self.launch()
        self.is_running = True

    def shut_down(self) -> None:
        self.is_running = False
        check(self.stop(signal.SIGTERM) == 0, f"{self.name} ended with an error: see {self.directory}.log")

    def check_running(self) -> None:
        status = self.process.poll()
        check(status is None, f"{self.name} has ended with {status}: see {self.directory}.log")

    def responds(self) -> bool:
        self.check_running()
        return self.attempt("GET", "/state", seconds=5).status in (200, 409)

    def version(self) -> int | None:
        """The command version in effect; None if the replica does not respond, or its program does not show it."""
        response = self.attempt("GET", "/status")
        return response.json.get("commandVersion") if response.status == 200 else None

    def ask_socket(self, request: str) -> Any:
        wait_until(f"{self.name} listens", lambda: ask_socket(self.socket_directory, 'hello {"version":1}'))
        return ask_socket(self.socket_directory, request)

    def attempt(self, method: str, path: str, body: object = "", seconds: float = 20) -> harness.Response:
        """Sends a request once. The status is 0 if there was no response."""
        try:
            return harness.ask(self.url, method, path, body, timeout=seconds)
        except (OSError, http.client.HTTPException) as error:
            return harness.Response(0, "", repr(error))


def start_etcd_cluster(work: Path, cleanup: contextlib.ExitStack) -> str:
    """Starts three members, and returns their addresses, separated by commas."""
    peers = {f"m{number}": f"http://127.0.0.1:{harness.free_port()}" for number in range(3)}
    members = ",".join(f"{name}={peer}" for name, peer in peers.items())
    addresses = []
    for name, peer in peers.items():
        addresses.append(f"127.0.0.1:{harness.free_port()}")
        command = harness.etcd_command(work / name, f"http://{addresses[-1]}", peer, name=name, initial_cluster=members)
        with open(work / f"{name}.log", "wb") as log:
            process = cleanup.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
        cleanup.callback(process.kill)
    return ",".join(addresses)


class Cluster:
    """Three replicas and their etcd, whose processes end with `cleanup`."""

    def __init__(self, work: Path, program: Path, options: list[str], cleanup: contextlib.ExitStack) -> None:
        self.etcd = start_etcd_cluster(work, cleanup)
        self.replicas: list[Replica] = []
        for name in "r1", "r2", "r3":
            self.replicas.append(Replica(work / name, program, "--etcd", self.etcd, *options))
            cleanup.callback(self.replicas[-1].stop)
        self.wait_until_ready()

    @property
    def running(self) -> list[Replica]:
        return [replica for replica in self.replicas if replica.is_running]

    def any(self) -> Replica:
        return random.choice(self.running or self.replicas)

    def must(
        self, method: str, path: str, body: object = "", statuses: Container[int] = (200,), on: Replica | None = None
    ) -> Any:
        """Returns the JSON of a response, which must have one of the statuses. Retries while none is available."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            replica = on or self.any()
            response = replica.attempt(method, path, body)
            if response.status not in (0, 503, 504) or time.monotonic() > deadline:
                check(response.status in statuses, f"{replica.name} responded to {method} {path} with {response}")
                return response.json if response.text else None
            time.sleep(0.2)

    def wait_until_ready(self) -> None:
        for replica in self.running:
            wait_until(f"{replica.name} responds", replica.responds)

    def etcdctl(self, *words: str, stderr: int | None = None) -> str:
        command = ["etcdctl", "--endpoints", self.etcd, "--command-timeout=60s", "--dial-timeout=60s", *words]
        environment = os.environ | {"ETCDCTL_API": "3"}
        return subprocess.check_output(command, text=True, stderr=stderr, env=environment).strip()

    def read_etcd(self, key: str) -> str:
        """The value of one of the log's keys, which is empty if the key does not exist."""
        return self.etcdctl("get", f"holdfast/{key}", "--print-value-only")

    def is_compacted(self, revision: int) -> bool:
        """Whether etcd has discarded a revision, which a watch could otherwise still read after a trim."""
        try:
            self.etcdctl("get", "holdfast/trimmed", f"--rev={revision}", stderr=subprocess.PIPE)
        except subprocess.CalledProcessError as error:
            return "compacted" in f"{error.stderr}"
        return False

    def plant_report(self, version: int) -> None:
        self.etcdctl("put", f"holdfast/member/{ANCIENT}", json.dumps(ancient_report(version)))

    def remove_planted_report(self) -> None:
        self.etcdctl("del", f"holdfast/member/{ANCIENT}")

    @contextlib.contextmanager
    def repeating_report(self, version: int) -> Iterator[None]:
        """Plants a report each second, as a running member would send it."""
        has_ended = threading.Event()

        def repeat() -> None:
            while not has_ended.wait(1):
                self.plant_report(version)

        self.plant_report(version)
        thread = threading.Thread(target=repeat)
        thread.start()
        try:
            yield
        finally:
            has_ended.set()
            thread.join()

    def leader(self) -> Replica:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not (name := self.read_etcd("leader")):
            check(time.monotonic() < deadline, "no replica leads")
            time.sleep(0.2)
        return next(replica for replica in self.replicas if replica.name == name)

    def replace(self, replica: Replica, program: Path) -> None:
        if replica.is_running:
            replica.shut_down()
        replica.program = program
        replica.start()
        self.wait_until_ready()

    def make_leader(self, replica: Replica) -> None:
        """Makes a replica the leader by stopping the others, which then restart with the same programs."""
        if self.leader() is not replica:
            others = [other for other in self.running if other is not replica]
            for other in others:
                other.shut_down()
            wait_until(f"{replica.name} leads", lambda: self.leader() is replica)
            for other in others:
                other.start()
            self.wait_until_ready()
        check(self.leader() is replica, f"{replica.name} does not lead")


class Deliveries:
    """The writes that a region's queue has delivered, by position."""

    def __init__(self, region: str) -> None:
        self.region = region
        self.writes: dict[int, Identity] = {}
        # Other threads record the entries, and only the main thread can end the run.
        self.conflicts: list[str] = []

    def record(self, entries: list[Any]) -> None:
        for entry in entries:
            write = (entry["origin"], entry["sequence"])
            if (earlier := self.writes.setdefault(entry["position"], write)) != write:
                self.conflicts.append(f"position {entry['position']} of {self.region} was {earlier}, and is {write}")

    def check_no_conflicts(self) -> None:
        check(not self.conflicts, "; ".join(self.conflicts[:5]))

    def check_complete(self, acknowledged: set[Identity]) -> None:
        """Checks that every acknowledged write was delivered, and that none has two positions."""
        self.check_no_conflicts()
        writes = set(self.writes.values())
        check(sorted(self.writes) == list(range(1, len(self.writes) + 1)), f"the positions of {self.region} have gaps")
        check(len(writes) == len(self.writes), f"{self.region} has duplicate writes")
        check(acknowledged <= writes, f"{self.region} has lost {sorted(acknowledged - writes)[:5]}")
        say(f"{self.region}: all {len(acknowledged)} acknowledged writes were queued exactly once")


@contextlib.contextmanager
def refusing_receiver(deliveries: Deliveries) -> Iterator[str]:
    """Runs a region's HTTP receiver, which refuses one batch in twenty, and yields its URL."""

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def handle(self) -> None:
            # A replica that stops interrupts its connections, possibly in the middle of a line.
            with contextlib.suppress(OSError, ValueError):
                super().handle()

        def do_POST(self) -> None:
            lines = self.rfile.read(int(self.headers["Content-Length"])).splitlines()
            status = 422 if random.random() < 0.05 else 200
            if status == 200:
                deliveries.record([json.loads(line) for line in lines])
            self.send_response_only(status)
            self.send_header("Content-Length", "0")
            self.end_headers()

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    with server:
        try:
            yield f"http://127.0.0.1:{server.server_port}/writes"
        finally:
            server.shutdown()


class Load:
    """Four writers, a reader of the queue of ap, and the heartbeats of all regions."""

    def __init__(self, cluster: Cluster, ap: Deliveries) -> None:
        self.cluster = cluster
        self.acknowledged: set[Identity] = set()
        self.is_running = True
        self.threads = [threading.Thread(target=self.read, args=[ap], daemon=True)]
        for number in range(len(REGIONS)):
            self.threads.append(threading.Thread(target=self.write, args=[f"w{number}"], daemon=True))
            self.threads.append(threading.Thread(target=self.send_heartbeats, args=[number], daemon=True))
        for thread in self.threads:
            thread.start()

    def write(self, origin: str) -> None:
        batch = range(1, 4)
        while self.is_running:
            lines = "\n".join(write_line(origin, sequence, f"v{sequence}") for sequence in batch)
            # Repeat the same writes until they are accepted; both queues must have them exactly once.
            while self.cluster.any().attempt("POST", "/append?region=eu&region=ap", lines).status != 200:
                time.sleep(0.1)
            self.acknowledged.update((origin, sequence) for sequence in batch)
            batch = range(batch.stop, batch.stop + len(batch))
            time.sleep(0.05)

    def read(self, ap: Deliveries) -> None:
        while self.is_running:
            response = self.cluster.any().attempt("GET", "/batches?region=ap&max=50")
            if response.status == 200 and (entries := response.lines):
                ap.record(entries)
                self.cluster.any().attempt("POST", f"/acknowledge?region=ap&through={entries[-1]['position']}")
            time.sleep(0.2)

    def send_heartbeats(self, number: int) -> None:
        replicas = self.cluster.replicas
        while self.is_running:
            for replica in replicas[number % len(replicas) :] + replicas:
                if replica.attempt("POST", f"/heartbeat?region={REGIONS[number]}", seconds=2).status == 200:
                    break
            time.sleep(1)

    def end(self) -> None:
        check(all(thread.is_alive() for thread in self.threads), "a thread of the load has ended with an exception")
        self.is_running = False
        wait_until("the last writes are accepted", lambda: not any(thread.is_alive() for thread in self.threads))
