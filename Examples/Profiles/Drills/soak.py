"""Injects faults under load, with 100 ms between the regions, and then checks every database and every request."""

import argparse
import collections
import json
import pathlib
import random
import shutil
import signal
import sys
import time

from clients import Clients
from databases import Databases, Postgres, SQLite
from deployment import TOKEN, Deployment, call, until

ROUND_TRIP = 0.1
REPLICAS = ["r1", "r2", "r3"]


class Replicated(Deployment):
    """The store is on three replicas of holdfast-node, which every region reaches over a slow link."""

    def __init__(self, programs: pathlib.Path, databases: Databases, node: pathlib.Path) -> None:
        super().__init__(programs, databases, ROUND_TRIP)
        self.node, self.store = node, self.root / "r1/replica"

    def start(self, name: str, **environment: str) -> None:
        if name == "etcd":
            client, peer = (f"http://127.0.0.1:{self.port(port)}" for port in ("etcd", "peer"))
            options = [
                f"--listen-client-urls={client}",
                f"--advertise-client-urls={client}",
                f"--listen-peer-urls={peer}",
            ]
            options += [f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}"]
            self.spawn(name, ["etcd", f"--data-dir={self.root / name}", *options], {})
        elif name in REPLICAS:
            options = [
                f"--name={name}",
                f"--etcd=127.0.0.1:{self.port('etcd')}",
                f"--listen=127.0.0.1:{self.port(name)}",
            ]
            options += [f"--region={r}=http://127.0.0.1:{self.route('replicas', r)}/writes" for r in self.regions]
            (headers := self.root / f"{name}.headers").write_text(f"Authorization: Bearer {TOKEN}\n")
            options += [f"--region-headers={r}={headers}" for r in self.regions]
            (self.root / name).mkdir(exist_ok=True)
            self.spawn(name, [self.node, self.root / name, *options], {})
            until(f"{name} listens", lambda: call(self.port(name), "GET", "/live")[0])
        else:
            links = [f"http://127.0.0.1:{self.route(name[:2], replica)}/link" for replica in REPLICAS]
            super().start(name, REPLICAS=",".join(links))

    def configure(self) -> None:
        for name in ("etcd", *REPLICAS):
            self.start(name)
        settings = {"local": "us", "regions": self.regions, "leaseMs": 2000, "suspectAfterMs": 3000}
        body = json.dumps(settings | {"automaticFailover": True})
        until("the replicas are configured", lambda: call(self.port("r1"), "POST", "/configure", body)[0] == 200)


def inject(d: Deployment, chance: random.Random) -> str:
    """Causes one fault, lets it last for a while, ends it, and returns its kind."""
    roles = {region: row["role"] for region, row in d.status().items()}
    # Unlike a ReplicatedDatabase with a store of its own, replicas leave readmission to the operator.
    for region in (region for region, role in roles.items() if role == "demotedPrimary"):
        d.tool("region readmit", region, "--maximum-pending", "1000")
    primary = next((region for region, role in roles.items() if role in ("primary", "promotedSecondary")), "us")
    name = chance.choice([primary, chance.choice([name for name in d.processes if name != "etcd"])])
    kind, seconds = chance.choice(["SIGKILL", "SIGSTOP", "partition", "switchover"]), chance.uniform(0.2, 9)
    if kind == "SIGKILL":
        d.stop(name)
        time.sleep(seconds)
        d.start(name)
    elif kind == "SIGSTOP":
        d.processes[name].send_signal(signal.SIGSTOP)
        time.sleep(seconds)
        d.processes[name].send_signal(signal.SIGCONT)
    elif kind == "partition":
        # A stalled link delivers late, a link that is down loses its messages, and half of the partitions are one-way.
        links = [link for link in d.relays if name[:2] in link]
        links = links if chance.random() < 0.5 else [chance.choice(links)]
        begin, end = chance.choice([("stall", "flow"), ("down", "up")])
        for command, pause in ((begin, seconds), (end, 0)):
            for link in links:
                d.tell(*link, command)
            time.sleep(pause)
    elif d.tool("region switchover", chance.choice([r for r in d.regions if r != primary])).returncode:
        return "refused switchover"
    return kind


def soak(d: Deployment, seconds: float, seed: int) -> None:
    chance, faults = random.Random(seed), collections.Counter[str]()
    if isinstance(d, Replicated):
        d.configure()
    for name in (*d.regions, "us2"):
        d.start(name)
    clients, end = Clients(d, 16, seed), time.monotonic() + seconds
    while time.monotonic() < end:
        clients.await_progress()
        faults[inject(d, chance)] += 1
        ended = [name for name, process in d.processes.items() if process.poll() is not None]
        assert not ended, f"{ended} ended by themselves"
        assert not d.regions_in("needsResync"), "a region needs a resync"
    clients.finish()
    d.drain()
    rows = d.compare()
    clients.check()
    # A mark could have cleared between two rounds.
    marks = sum(log.read_text().count("differs from the log") for log in d.root.glob("*.log"))
    assert not marks, f"a region was marked {marks} times"
    d.operate("replication verify")
    alarms = sum(log.read_text().count("rows differ") for log in d.root.glob("*.log"))
    assert not alarms, f"different rows were reported {alarms} times"
    epoch = json.loads(d.tool("region plan", "--format", "json").stdout)["epoch"]
    print(f"Faults: {', '.join(f'{count} x {kind}' for kind, count in sorted(faults.items()))}. Epoch {epoch}.")
    print(f"{clients.decided} requests were decided; the longest wait was {clients.longest_wait:.1f} s.")
    print(f"All {rows} rows are equal, and each of {len(clients.transfers)} transfers has the reported effect.")
    print("No region was marked as needing a resync, or reported as different.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=pathlib.Path, help="the directory with 'profiles' and 'holdfast'")
    parser.add_argument("--seconds", type=float, default=120)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--postgres", action="store_true", help="use PostgreSQL instead of SQLite")
    parser.add_argument(
        "--node", type=pathlib.Path, help="the program holdfast-node, to put the store on three replicas"
    )
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    databases: Databases = Postgres() if options.postgres else SQLite()
    deployment = (
        Replicated(options.programs, databases, options.node.resolve())
        if options.node
        else Deployment(options.programs, databases, ROUND_TRIP)
    )
    print(f"The databases and the logs are in {deployment.root}; they stay there after a failure.", flush=True)
    try:
        soak(deployment, options.seconds, options.seed)
    finally:
        deployment.close()
        databases.close()
    shutil.rmtree(deployment.root)


if __name__ == "__main__":
    main()
