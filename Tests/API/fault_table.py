#!/usr/bin/env python3
"""Gives one member of a deployment one fault, and checks that the deployment stays available and names that fault.

Each row runs in namespaces of its own, with the programs in the directory HOLDFAST_PROGRAMS. The output has the time
from the fault until the last failure that a client saw, and until the status named the fault.
"""

import argparse
import concurrent.futures
import contextlib
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from typing import NamedTuple

from fault_clients import DEPLOYMENT, Clients
from harness import UNSHARE, Node, Receiver, ask, mount_disk, tool, until, writes
from machines import OFFICE, EtcdMachine, Machine, Network, NodeMachine


class Fault(NamedTuple):
    cause: Callable[..., object]
    # The kinds of problems that may blame the victim, and a pattern for the cause that one of them must state.
    kinds: str
    words: str
    # Whether an operation of the victim's disk never returns.
    hangs: bool = False


def cut_off_from_etcd(victim: Machine, etcd: list[EtcdMachine]) -> None:
    for member in etcd:
        member.drop_packets_to(victim)


STALLED = "diskStalled replicaSilent"
AWAY = "replicaSilent replicaUnreachable"
DISK_FAULTS = {
    "slow disk": Fault(lambda victim, _: victim.sickness.set(sync_milliseconds=2000), "diskStalled", "is slow"),
    "hung disk": Fault(lambda victim, _: victim.sickness.set(sync_milliseconds=-1), "diskStalled", "has stalled", True),
    "lost disk": Fault(lambda victim, _: victim.sickness.set(lost=victim.disk), STALLED, "has stalled", True),
    "full disk": Fault(lambda victim, _: victim.fill_disk(), "diskLow diskFull", "has [0-9.]+ (B|KiB)"),
}
REPLICA_FAULTS = DISK_FAULTS | {
    "short of space": Fault(lambda victim, _: victim.fill_disk(leaving=4 << 20), "diskLow diskFull", "reserve"),
    "killed": Fault(lambda victim, _: victim.kill(), AWAY, "refused"),
    "frozen": Fault(lambda victim, _: victim.freeze(), AWAY, "no response"),
    "cut off": Fault(lambda victim, _: victim.cut_off(), AWAY, "no response|No route"),
    "cut off from etcd": Fault(cut_off_from_etcd, "replicaSilent", "etcd is not responding"),
    "unresolvable": Fault(lambda victim, _: victim.lose_name(), "replicaUnreachable", "cannot be resolved"),
    "fast clock": Fault(lambda victim, _: victim.sickness.set(clock_offset_seconds=7200), "clock", "ahead"),
}
ETCD_FAULTS = {
    "killed": Fault(lambda victim, _: victim.kill(), "etcdMember", "refuses connections"),
    "frozen": Fault(lambda victim, _: victim.freeze(), "etcdMember", "in time|sends nothing"),
    "cut off": Fault(lambda victim, _: victim.cut_off(), "etcdMember", "in time|No route|does not accept"),
    # An open connection needs no name, so the member's site goes down together with its name server.
    "unresolvable": Fault(lambda victim, _: (victim.lose_name(), victim.kill()), "etcdMember", "has no address"),
}
FAULTS = {
    "leader": REPLICA_FAULTS,
    "follower": REPLICA_FAULTS,
    "etcd leader": ETCD_FAULTS,
    "etcd follower": ETCD_FAULTS,
    "local node": DISK_FAULTS,
}
ROWS = [f"{victim}: {fault}" for victim, faults in FAULTS.items() for fault in faults]
ROWS += ["all of etcd: frozen", "all replicas: slow disk"]
# The problems that this deployment has by design: it uses no TLS, ap and sa have no receiver, and sa falls silent.
EXPECTED = re.compile(r"Other machines reach|\d+ writes? for (ap|sa) wait|sa is suspect")
# The promises must hold for this long without a break.
STEADY_SECONDS = 5


def problems(node: Node) -> list[tuple[str, str]]:
    rows = ask(node.url, "GET", "/overview", timeout=10).json["problems"]
    return [(row["kind"], row["problem"]) for row in rows if not EXPECTED.match(row["problem"])]


def doctor(node: Node) -> list[tuple[str, str]]:
    rows = map(json.loads, tool("doctor", node.url, "--format", "jsonl").stdout.splitlines())
    return [(row["check"], row["message"]) for row in rows if row["verdict"] != "ok"]


def names(found: list[tuple[str, str]], victim: Machine, fault: Fault) -> bool:
    """Whether the problems state the cause, and each of them is about the victim."""
    about_victim = all(kind in fault.kinds.split() and victim.name in text for kind, text in found)
    return about_victim and any(re.search(fault.words, text) for _, text in found)


class Cluster:
    """Three replicas and three etcd members behind the guide's load balancer, with their clients."""

    def __init__(self, network: Network, is_first_member_leader: bool) -> None:
        self.etcd = [EtcdMachine(network, number) for number in (1, 2, 3)]
        self.etcd[0 if is_first_member_leader else 2].become_leader(self.etcd)
        receiver = Receiver(OFFICE)
        options = ["--etcd", ",".join(member.endpoint for member in self.etcd), "--region", f"eu={receiver.url}"]
        self.replicas = [NodeMachine(network, number, *options) for number in (1, 2, 3)]
        first = self.replicas[0].node
        # Until the clients run, nobody sends heartbeats, so a suspicion would never end.
        first.post("/configure", DEPLOYMENT | {"leaseMs": 5000, "suspectAfterMs": 3_600_000})
        first.post("/limits?region=sa", {"ageMs": 600_000, "overflow": "dropOldest"})
        self.wait_until_healthy()
        self.clients = Clients(network.start_load_balancer(), receiver)
        until(lambda: len(self.clients.pushed) > 3 and self.clients.pulled)
        first.post("/configure", {"automaticFailover": True, "suspectAfterMs": DEPLOYMENT["suspectAfterMs"]})

    @property
    def leader(self) -> NodeMachine:
        return next(machine for machine in self.replicas if machine.node.metrics()["holdfast_replica_leading"])

    def wait_until_healthy(self) -> None:
        for node in (machine.node for machine in self.replicas):
            until(lambda node=node: node.ask("GET", "/ready").status == 200 and not problems(node), pause=1)

    def check_fault(self, victim: Machine, fault: Fault, deadline_seconds: float) -> dict[str, float]:
        """Causes the fault, waits until every promise holds in spite of it, and returns how long that took."""
        witnesses = [machine.node for machine in self.replicas if machine is not victim]
        self.clients.may_be_full = "diskFull" in fault.kinds
        self.clients.beating = ["us", "eu", "ap"]
        began = unnamed = undetected = time.monotonic()
        fault.cause(victim, self.etcd)
        while time.monotonic() - max(self.clients.last_broken, unnamed, undetected) < STEADY_SECONDS:
            found = [problems(node) for node in witnesses]
            if not all(names(each, victim, fault) for each in found):
                unnamed = time.monotonic()
            regions = witnesses[0].get("/state?consistency=local").json["regions"]
            if {row["region"]: row["state"] for row in regions}["sa"] != "suspect":
                undetected = time.monotonic()
            assert self.clients.last_broken - began < deadline_seconds, f"Clients still fail: {self.clients.broken}"
            assert unnamed - began < deadline_seconds, f"The status does not name the fault alone: {found}"
            assert undetected - began < deadline_seconds, "The failure detector does not run."
            time.sleep(1)
        until(lambda: names([row for row in doctor(witnesses[0]) if row[0] in fault.kinds.split()], victim, fault))
        recovered = max(0, self.clients.last_broken - began)
        assert recovered < deadline_seconds, f"Clients fail again: {self.clients.broken}"
        return {"recovered": recovered, "named": unnamed - began}

    def check_stalled_etcd(self) -> None:
        for member in self.etcd:
            member.freeze()
        # The stall lasts longer than the time after which a silent primary is replaced.
        end = time.monotonic() + 1.5 * DEPLOYMENT["suspectAfterMs"] / 1000
        until(lambda: time.monotonic() > end)

    def check_equally_slow_disks(self) -> None:
        def elections() -> int:
            return sum(machine.node.log.count("This replica leads") for machine in self.replicas)

        before, end = elections(), time.monotonic() + 30
        for machine in self.replicas:
            machine.sickness.set(sync_milliseconds=2000)
        while time.monotonic() < end:
            statuses = [machine.node.ask("GET", "/ready").status for machine in self.replicas]
            assert 200 in statuses, "The load balancer has no replica left."
            time.sleep(1)
        assert elections() == before, "The leadership has moved."
        until(lambda: [kind for kind, _ in problems(self.replicas[0].node)] == ["diskStalled"] * 3)

    def check_healing(self) -> None:
        """Ends all faults, and checks that every acknowledged write has arrived once and in order."""
        clients, first = self.clients, self.replicas[0].node
        for machine in [*self.etcd, *self.replicas]:
            machine.heal()
        self.wait_until_healthy()
        count = len(clients.acknowledged)
        until(lambda: len(clients.acknowledged) > count + 3)
        clients.is_writing = False
        until(lambda: not clients.has_open_write)
        until(lambda: first.queue("eu")["entries"] == first.queue("ap")["entries"] == 0, pause=0.3)
        keys = [f"k{number + 1}" for number in range(len(clients.acknowledged))]
        # A batch is sent again if its acknowledgement is lost, but the queue must have accepted each write only once.
        assert list(dict.fromkeys(clients.pushed)) == list(dict.fromkeys(clients.pulled)) == keys
        for machine in self.replicas:
            kept = [line["key"] for line in machine.node.get("/batches?region=sa&max=1000").lines]
            assert kept == keys, f"{machine.name} has {len(kept)} of {len(keys)} writes that nobody has received."
        assert first.get("/state").json["epoch"] == 1, "The healthy primary was replaced."


def play_on_cluster(network: Network, role: str, fault: str, deadline_seconds: float) -> dict[str, float]:
    cluster, times = Cluster(network, is_first_member_leader=role == "etcd leader"), {}
    if role == "all of etcd":
        cluster.check_stalled_etcd()
    elif role == "all replicas":
        cluster.check_equally_slow_disks()
    else:
        leader = cluster.leader
        follower = next(machine for machine in cluster.replicas if machine is not leader)
        # Every replica begins with the first member of etcd.
        victim = {"leader": leader, "follower": follower}.get(role, cluster.etcd[0])
        times = cluster.check_fault(victim, FAULTS[role][fault], deadline_seconds)
    cluster.check_healing()
    return times


def is_refused(node: Node) -> bool:
    with contextlib.suppress(TimeoutError):
        return ask(node.url, "POST", "/resume?region=ap", timeout=1).status == 503
    return False


def play_on_local_node(network: Network, fault: Fault, deadline_seconds: float) -> dict[str, float]:
    machine = NodeMachine(network, 1, "--deployment", "us,ap", "--probe-listen", "10.0.0.1:7002")
    node, acknowledged = machine.node, []
    node.post("/configure", {"suspectAfterMs": 3_600_000})

    def append() -> None:
        with contextlib.suppress(OSError):
            if node.ask("POST", "/append?region=ap", writes([len(acknowledged) + 1])).status == 200:
                acknowledged.append(f"k{len(acknowledged) + 1}")

    def keep_appending() -> None:
        while not is_over.wait(0.3):
            append()

    # After these, the node knows that its disk is fast, and runs small appends on the thread of their connection.
    for _ in range(300):
        append()
    began, is_over, writer = time.monotonic(), threading.Event(), threading.Thread(target=keep_appending, daemon=True)
    fault.cause(machine, [])
    writer.start()
    while True:
        time.sleep(0.5)
        for url in node.url, "http://10.0.0.1:7002":
            for path in "/live", "/health", "/ready", "/metrics":
                status = ask(url, "GET", path, timeout=5).status
                assert status == 200 or path == "/ready", f"{path} has the status {status}."
        if names(found := problems(node), machine, fault):
            break
        assert time.monotonic() - began < deadline_seconds, f"The status does not name the fault alone: {found}"
    times = {"named": time.monotonic() - began}
    assert any(re.search(fault.words, text) for _, text in doctor(node))
    if fault.hangs:
        # Requests must not pile up behind the one that hangs.
        until(lambda: is_refused(node))
        assert node.ask("GET", "/ready").json["reason"] == "stalled"
        assert node.metrics()["holdfast_disk_pending_seconds"] > 5
    is_over.set()
    machine.heal()
    writer.join()
    until(lambda: node.ask("GET", "/ready").status == 200 and not problems(node))
    append()
    assert [line["key"] for line in node.get("/batches?region=ap&max=1000").lines] == acknowledged
    return times


def play_here(row: str, deadline_seconds: float) -> dict[str, float]:
    directory = pathlib.Path(os.environ["TMPDIR"])
    mount_disk(directory, 1024)
    network, (role, fault) = Network(directory), row.split(": ")
    try:
        if role == "local node":
            return play_on_local_node(network, DISK_FAULTS[fault], deadline_seconds)
        return play_on_cluster(network, role, fault, deadline_seconds)
    except Exception:
        for log in sorted(directory.glob("[rh]*.log")):
            print(f"== {log.name}", *log.read_text().splitlines()[-12:], sep="\n", file=sys.stderr)
        raise


def play(row: str, deadline_seconds: float) -> subprocess.CompletedProcess[str]:
    """Plays a row in new namespaces. Its output has the times, and its errors say which promise was broken."""
    with tempfile.TemporaryDirectory(prefix="holdfast-faults-") as directory:
        command = [*UNSHARE, sys.executable, "-B", __file__, "--inside", f"--deadline={deadline_seconds}", row]
        variables = os.environ | {"TMPDIR": directory, "no_proxy": "*"}
        return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="?", default="", help="a regular expression that selects rows; all by default")
    parser.add_argument("--repeat", type=int, default=1, help="how often each row runs")
    parser.add_argument("--jobs", type=int, default=2, help="how many rows run at once")
    parser.add_argument("--deadline", type=float, default=30, help="the seconds after which the promises must hold")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.inside:
        # Only the first process of a new PID namespace may change the mounts and the network around it.
        assert os.getpid() == 1, "A row must run in namespaces of its own."
        times = play_here(arguments.rows, arguments.deadline)
        print(*(f"{what} after {seconds:.1f} s" for what, seconds in times.items()), sep=", ", end="")
        return
    rows, failed = [row for row in ROWS if re.search(arguments.rows, row)] * arguments.repeat, 0
    if not rows:
        parser.error("No row matches. The rows are: " + "; ".join(ROWS))
    with concurrent.futures.ThreadPoolExecutor(arguments.jobs) as pool:
        for row, result in zip(rows, pool.map(lambda row: play(row, arguments.deadline), rows), strict=True):
            failed += result.returncode != 0
            print(f"{row:32}", f"FAILED\n{result.stderr}" if result.returncode else f"ok  {result.stdout}", flush=True)
    print(f"{len(rows) - failed} passed, {failed} failed")
    sys.exit(failed > 0)


if __name__ == "__main__":
    main()
