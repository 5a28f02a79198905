#!/usr/bin/env python3
"""Runs 'TestWorker leases' in three regions, changes the lead, and compares the databases.

    rounds.py TESTWORKER --moves N      planned moves alone: every database must have the same writes in the same order
    rounds.py TESTWORKER --kills N      kills of the primary alone: every database must have each write once
    rounds.py TESTWORKER --seconds N    kills, pauses and moves at random: every database must have each write once

It names each moment at which two regions accepted writes. Exit status 1 if a promise is broken."""

import argparse
import collections
import pathlib
import random
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[3] / "Examples" / "ControlSocket"))
from holdfast import Holdfast, HoldfastError

REGIONS = ["us", "eu", "ap"]


def now():
    return int(time.clock_gettime(time.CLOCK_BOOTTIME) * 1000)


class Deployment:
    def __init__(self, worker, directory, rate):
        self.worker, self.directory, self.rate = worker, directory, rate
        self.processes, self.pauses, self.kills, self.moved = {}, [], [], set()
        for name in ["controller", *REGIONS]:
            self.start(name)

    def start(self, name):
        words = [self.worker, "leases", self.directory, name] + ([] if name == "controller" else [str(self.rate)])
        with open(f"{self.directory}/{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(words, stdout=log, stderr=log)

    def ask(self, kind, **members):
        """The answer; None if the request is refused, or the controller does not run."""
        try:
            with Holdfast(f"{self.directory}/store") as store:
                return store.request(kind, **members)[0]
        except (HoldfastError, OSError):
            return None

    def wait(self, is_so, pause=0.1):
        """Readmits regions until the health fulfils a condition, and returns it."""
        end = time.monotonic() + 600
        while time.monotonic() < end:
            health = self.ask("health")
            rows = [row for row in (health or {}).get("regions", []) if row["region"] in REGIONS]
            for row in rows:
                if row["role"] == "demotedPrimary":
                    self.ask("readmit", region=row["region"], maximumPending=100_000)
            if rows and is_so(health, rows):
                return health
            time.sleep(pause)
        sys.exit(f"The deployment does not recover: {health}")

    def settle(self):
        return self.wait(lambda _, rows: all(row["state"] == "healthy" for row in rows))

    def move(self, chance):
        primary = self.settle()["actingPrimary"]
        answer = self.ask("switchover", region=chance.choice([name for name in REGIONS if name != primary]))
        if answer:
            self.moved.add(answer["epoch"])

    def kill_primary(self):
        health = self.settle()
        name = health["actingPrimary"]
        self.processes[name].kill()
        self.processes[name].wait()
        # The sinks work without the region's process, and each delivery is a sign of life. So count from the suspicion.
        self.wait(lambda _, rows: any(row["region"] == name and row["state"] in ("suspect", "failed") for row in rows), 0.01)
        self.kills.append((health["epoch"], now()))
        self.wait(lambda later, _: later["epoch"] > health["epoch"])
        self.start(name)

    def fault(self, chance):
        health = self.settle()
        name = chance.choice([health["actingPrimary"]] * 3 + ["controller", *REGIONS])
        process, seconds, begin = self.processes[name], chance.uniform(0.1, 6), now()
        if chance.random() < 0.5:
            process.send_signal(signal.SIGSTOP)
            time.sleep(seconds)
            self.pauses.append((name, begin, now()))
            process.send_signal(signal.SIGCONT)
        elif name == health["actingPrimary"] and seconds > 4:
            self.kill_primary()
        else:
            process.kill()
            process.wait()
            time.sleep(seconds)
            self.start(name)

    def end(self):
        """Waits until the writers have emptied their outboxes and the queues are empty, and returns the databases."""
        pathlib.Path(self.directory, "end").touch()
        for name in REGIONS:
            self.processes[name].wait(600)
        self.wait(lambda _, rows: all(row["entries"] == 0 for row in rows))
        return [pathlib.Path(self.directory, f"{name}.db").read_bytes().splitlines() for name in REGIONS]


def judge(deployment, databases, is_planned):
    """Prints what happened, and returns the broken promises."""
    broken, everything = [], set().union(*databases)
    for name, lines in zip(REGIONS, databases):
        missing, doubled = len(everything) - len(set(lines)), len(lines) - len(set(lines))
        if missing or doubled:
            broken.append(f"{name} lacks {missing} writes, and has {doubled} twice")
    is_ordered = all(lines == databases[0] for lines in databases)
    print("The databases have " + ("the same order." if is_ordered else "different orders."))
    if is_planned and not is_ordered:
        broken.append("planned moves have changed the order")
    epochs = collections.defaultdict(list)
    for line in everything:
        origin, _, epoch, begun, ended = line.decode().split()
        epochs[int(epoch)].append((int(begun), int(ended), origin))
    first = {epoch: min(writes)[0] for epoch, writes in epochs.items()}
    waits = []
    for epoch, writes in sorted(epochs.items()):
        later = min((begun for other, begun in first.items() if other > epoch), default=None)
        if epoch + 1 in deployment.moved and epoch + 1 in first:
            waits.append(first[epoch + 1] - max(ended for _, ended, _ in writes))
        for begun, ended, origin in {write for write in writes if later is not None and write[1] > later}:
            pause = [p for p in deployment.pauses if p[0] == origin and p[1] <= ended <= p[2] + 500 and begun <= p[2] + 50]
            cause = f"it was stopped inside the write for {pause[0][2] - pause[0][1]} ms" if pause else "NO KNOWN CAUSE"
            print(f"{origin} committed in epoch {epoch}, {ended - later} ms after the next primary began: {cause}")
            if not pause:
                broken.append(f"two regions wrote in epoch {epoch}")
    print(f"{len(everything)} writes, {len(deployment.moved)} planned moves, {len(epochs)} epochs, {len(deployment.pauses)} pauses")
    if waits:
        print(f"planned move: writers waited {statistics.median(waits):.0f} ms in the median, {max(waits)} at most")
    gaps = [first[epoch + 1] - at for epoch, at in deployment.kills if epoch + 1 in first]
    if gaps:
        print(f"{len(gaps)} primaries killed: the next wrote {statistics.median(gaps):.0f} ms after the suspicion in the median, {max(gaps)} at most")
    return broken if everything else ["nothing was written"]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("worker")
    for name, default in [("moves", 0), ("kills", 0), ("seconds", 0), ("rate", 1000), ("seed", 1)]:
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    chance = random.Random(options.seed)
    directory = tempfile.mkdtemp()
    deployment = Deployment(options.worker, directory, options.rate)
    try:
        end = time.monotonic() + options.seconds
        while len(deployment.moved) < options.moves or len(deployment.kills) < options.kills or time.monotonic() < end:
            deployment.settle()
            time.sleep(chance.uniform(0.5, 1))
            if options.kills:
                deployment.kill_primary()
            elif options.moves or chance.random() < 0.4:
                deployment.move(chance)
            else:
                deployment.fault(chance)
        failovers = deployment.settle()["epoch"] - 1 - len(deployment.moved)
        broken = judge(deployment, deployment.end(), is_planned=options.moves > 0)
        print(f"{failovers} failovers")
    finally:
        for process in deployment.processes.values():
            process.kill()
            process.wait()
    if broken:
        sys.exit(f"{'; '.join(broken)}. The databases, the store and the logs are in {directory}.")
    shutil.rmtree(directory)


main()
