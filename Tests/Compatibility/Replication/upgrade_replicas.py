#!/usr/bin/env python3
"""Upgrades three replicas on etcd from an earlier holdfast-node to the current one, one at a time and under load.

No replica may stop, no write may be lost or duplicated, and all digests must agree, whether an old or a new replica
leads. Then 'POST /raise-version' must activate the new behaviour. An old replica that returns after that must be
detected and stop, unless it knows the same command version.

Needs etcd-server, etcd-client and git. Exit code 0: all of this is true; 1: something failed.
"""

import argparse
import contextlib
import http.client
import http.server
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Container, Iterator
from pathlib import Path
from typing import Any

import builds

sys.path.insert(0, str(builds.ROOT / "Tests/API"))
# The harness requires this variable, but here each replica names its own program.
os.environ.setdefault("HOLDFAST_PROGRAMS", "")

import harness

REGIONS = ["us", "eu", "ap", "log"]
# Commands that every replica must refuse in the same way, because their outcome is part of the compared state.
REFUSED = [
    "/fail?region=eu&epoch=9999",
    "/fail?region=xx",
    "/readmit?region={primary}&force=true",
    "/switchover?region={primary}",
    "/acknowledge?region=us&through=99999999",
    "/pause?region=xx&reason=x",
    "/clear-resync?region=xx",
    "/drain?region=xx",
]
TIMEOUT_SECONDS = 120
# The origin and the sequence number of a write.
Identity = tuple[str, int]


def say(text: str) -> None:
    print(time.strftime("%T"), text, flush=True)


def check(holds: bool, failure: str) -> None:
    if not holds:
        raise SystemExit(f"FAILED: {failure}")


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
        super().__init__(directory, "--name", self.name, *options)

    def start(self) -> None:
        """Launches the program without waiting for it, because an outdated replica may stop before it responds."""
        self._command[0] = self.program
        self.launch()

    def shut_down(self) -> None:
        check(self.stop(signal.SIGTERM) == 0, f"{self.name} ended with an error: see {self.directory}.log")

    def check_running(self) -> None:
        status = self.process.poll()
        check(status is None, f"{self.name} has ended with {status}: see {self.directory}.log")

    def is_ready(self) -> bool:
        self.check_running()
        return self.attempt("GET", "/state", seconds=5).status in (200, 409)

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

    def __init__(self, work: Path, program: Path, receiver_url: str, cleanup: contextlib.ExitStack) -> None:
        self.etcd = start_etcd_cluster(work, cleanup)
        self.replicas: list[Replica] = []
        for name in "r1", "r2", "r3":
            self.replicas.append(Replica(work / name, program, "--etcd", self.etcd, "--region", f"eu={receiver_url}"))
            cleanup.callback(self.replicas[-1].stop)
        self.wait_until_ready()

    def any(self) -> Replica:
        return random.choice(self.replicas)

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
        for replica in self.replicas:
            wait_until(f"{replica.name} responds", replica.is_ready)

    def read_etcd(self, key: str) -> str:
        """The value of a key, which is empty if the key does not exist or etcd does not respond."""
        command = ["etcdctl", "--endpoints", self.etcd, "get", key, "--print-value-only"]
        environment = os.environ | {"ETCDCTL_API": "3"}
        return subprocess.run(command, capture_output=True, text=True, env=environment, check=False).stdout.strip()

    def leader(self) -> Replica:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not (name := self.read_etcd("holdfast/leader")):
            check(time.monotonic() < deadline, "no replica leads")
            time.sleep(0.2)
        return next(replica for replica in self.replicas if replica.name == name)

    def known_version(self, replica: Replica) -> int:
        """The newest command version that a replica supports, according to its last report."""
        return int(json.loads(self.read_etcd(f"holdfast/member/{replica.name}")).get("version", 1))

    def replace(self, replica: Replica, program: Path) -> None:
        replica.shut_down()
        replica.program = program
        replica.start()
        self.wait_until_ready()

    def make_leader(self, replica: Replica) -> None:
        """Makes a replica the leader by stopping the others, which then restart with the same programs."""
        if self.leader() is not replica:
            others = [other for other in self.replicas if other is not replica]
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


class Upgrade:
    def __init__(self, work: Path, old: Path, new: Path, seconds: float, cleanup: contextlib.ExitStack) -> None:
        self.old = old
        self.new = new
        self.seconds = seconds
        self.epoch = 1
        self.eu = Deliveries("eu")
        self.ap = Deliveries("ap")
        self.cluster = Cluster(work, old, cleanup.enter_context(refusing_receiver(self.eu)), cleanup)
        self.cluster.must("POST", "/configure", {"local": "us", "regions": REGIONS, "automaticFailover": True})
        self.cluster.must("POST", "/append?region=us", write_line("again", 1, "first"))
        self.load = Load(self.cluster, self.ap)

    def run(self) -> None:
        cluster = self.cluster
        self.step("three old replicas")
        last = cluster.leader()
        # Releases before 2511535 take such a write for a duplicate, until their version is raised.
        before = self.reuse_identity(last)
        first, second = (replica for replica in cluster.replicas if replica is not last)
        cluster.replace(first, self.new)
        cluster.make_leader(last)
        self.step(f"{first.name} is new, an old replica leads")
        cluster.make_leader(first)
        self.step(f"{first.name} is new, and leads two old ones")
        cluster.replace(second, self.new)
        cluster.make_leader(last)
        self.step(f"{first.name} and {second.name} are new, and an old one leads them")
        for replica in cluster.replicas:
            outcome = self.reuse_identity(replica)
            check(outcome == before, f"{replica.name} changed the rules before the upgrade was complete")
        has_new_version = cluster.known_version(first) > cluster.known_version(last)
        cluster.replace(last, self.new)
        self.step("all are new")
        cluster.must("POST", "/raise-version", statuses=(204,))
        for replica in cluster.replicas:
            outcome = self.reuse_identity(replica)
            check(outcome == "identityConflict", f"{replica.name} refused another write with {outcome}")
        self.step("the version is raised, and the new behaviour applies")
        if has_new_version:
            self.check_old_replica_stops(last, witness=first)
        self.load.end()
        self.check_deliveries()

    def step(self, description: str) -> None:
        """Continues the load for a while, changes the acting primary, and compares the replicas."""
        cluster = self.cluster
        say(f"{description}: {cluster.leader().name} leads")
        time.sleep(self.seconds)
        self.run_operator_commands()
        state = cluster.must("GET", "/state")
        check(state["epoch"] == self.epoch, f"the epoch is not {self.epoch}: {state}")
        stored = cluster.must("POST", "/check-digest")
        digests = {}
        for replica in cluster.replicas:
            replica.check_running()
            digests[replica.name] = cluster.must("GET", f"/digest?index={stored['index']}", on=replica)["digest"]
        check(len(set(digests.values())) == 1, f"the replicas differ at index {stored['index']}: {digests}")
        self.eu.check_no_conflicts()
        self.ap.check_no_conflicts()
        say(f"  {len(self.load.acknowledged)} writes, one digest at index {stored['index']}: {stored['digest']}")

    def run_operator_commands(self) -> None:
        """Sends each command to a random replica, and ends with a failover and a readmission."""
        cluster = self.cluster
        primary = cluster.must("GET", "/state")["actingPrimary"]
        for path in REFUSED:
            cluster.must("POST", path.format(primary=primary), statuses=(400, 404, 409))
        cluster.must("POST", "/append?region=log", write_line("log", self.epoch, "v"))
        for path in "/drain?region=log", "/pause?region=eu", "/resume?region=eu":
            cluster.must("POST", path)
        # If the first response was lost, the repeated request is refused, because the epoch has changed.
        cluster.must("POST", f"/fail?region={primary}&epoch={self.epoch}", statuses=(200, 409))
        self.epoch += 1
        readmit = f"/readmit?region={primary}&force=true"
        wait_until(f"{primary} is readmitted", lambda: cluster.any().attempt("POST", readmit).status == 200, 30)

    def reuse_identity(self, replica: Replica) -> Any:
        """Appends a different write with the identity of a queued one; returns the duplicates, or the error's code."""
        line = write_line("again", 1, f"by {replica.name}")
        answer = self.cluster.must("POST", "/append?region=us", line, statuses=(200, 400), on=replica)
        return answer["error"]["code"] if "error" in answer else answer[0]["duplicates"]

    def check_old_replica_stops(self, replica: Replica, witness: Replica) -> None:
        replica.shut_down()
        replica.program = self.old
        replica.start()

        def has_stopped() -> bool:
            # An old replica that does not notice the version treats the write as a duplicate, while the others refuse
            # it. The digests differ only until the outcome is removed.
            self.reuse_identity(witness)
            self.cluster.must("POST", "/check-digest", on=witness)
            return replica.process.poll() is not None

        wait_until(f"{replica.name} stops with the old program", has_stopped)
        # 65 is for a wrong digest, or any error up to 1.0.0. Later programs have 78 for a log of a newer version.
        status = replica.process.returncode
        check(status in (65, 78), f"{replica.name} has ended with {status}: see {replica.directory}.log")
        replica.program = self.new
        replica.start()
        self.cluster.wait_until_ready()
        self.step("an old replica that returned has stopped, and runs again as a new one")

    def check_deliveries(self) -> None:
        """Receives the remaining entries of both queues, and checks all of them."""
        while True:
            answer = self.cluster.must("POST", "/drain?region=ap")
            self.ap.record(answer["entries"])
            if answer["remaining"] == 0:
                break

        def is_eu_empty() -> bool:
            (queue,) = (row for row in self.cluster.must("GET", "/state")["regions"] if row["region"] == "eu")
            return not queue["entries"]

        wait_until("the queue of eu is delivered", is_eu_empty)
        self.eu.check_complete(self.load.acknowledged)
        self.ap.check_complete(self.load.acknowledged)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--commit", default="2511535", help="the earlier program's commit, built unless --old is given")
    parser.add_argument("--old", type=Path, help="the path of the earlier holdfast-node")
    parser.add_argument("--new", type=Path, help="the path of the current holdfast-node")
    parser.add_argument("--seconds", type=float, default=10, help="the duration of each step in seconds")
    options = parser.parse_args()
    old = (options.old or builds.build_node(options.commit)).absolute()
    new = (options.new or builds.build_node(None)).absolute()
    # By default, SIGTERM would skip the cleanup and leave the servers running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    work = Path(tempfile.mkdtemp(prefix="holdfast-upgrade-"))
    say(f"Logs and data, which remain after a failure: {work}")
    with contextlib.ExitStack() as cleanup:
        Upgrade(work, old, new, options.seconds, cleanup).run()
    shutil.rmtree(work)
    say("The upgrade test passed.")


if __name__ == "__main__":
    main()
