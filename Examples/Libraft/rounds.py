#!/usr/bin/env python3
"""Kills, cuts off and wipes members under load, and compares them at the end.

rounds.py NODE DIR [--rounds N] [--writes N] [--seed N] [--port N]
"""
import argparse
import collections
import math
import os
import pathlib
import random
import shutil
import signal
import subprocess
import sys
import threading
import time

options = argparse.ArgumentParser(description=__doc__)
options.add_argument("node")
options.add_argument("directory", type=pathlib.Path)
options.add_argument("--rounds", type=int, default=6)
options.add_argument("--writes", type=int, default=6000)
options.add_argument("--seed", type=int, default=1)
options.add_argument("--port", type=int, default=9100)
options = options.parse_args()
chance = random.Random(options.seed)
relay_port = options.port + 100
start = time.monotonic()


def say(text: str) -> None:
    print(f"[{time.monotonic() - start:7.1f}] {text}", flush=True)


class Process:
    """A process that answers each line on its standard input with a line."""

    def __init__(self, name: str, *command: str) -> None:
        self.name = name
        self.log = open(options.directory / f"{name}.log", "a")
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self.log, text=True, bufsize=1
        )
        self.lines: list[str] = []
        self.news = threading.Condition()
        threading.Thread(target=self.read, daemon=True).start()

    def read(self) -> None:
        for line in self.process.stdout:
            self.log.write(line)
            self.log.flush()
            with self.news:
                self.lines.append(line.strip())
                self.news.notify_all()
        with self.news:
            self.lines.append("ended")
            self.news.notify_all()

    def tell(self, line: str) -> None:
        self.process.stdin.write(line + "\n")
        self.process.stdin.flush()

    def answer(self, word: str, seconds: float = 600) -> str:
        """The next line that begins with `word`, which may come after the answers to other commands."""
        end = time.monotonic() + seconds
        with self.news:
            while True:
                for line in self.lines:
                    if line.startswith(word):
                        self.lines.remove(line)
                        return line
                    if line == "ended" or line.startswith("error"):
                        sys.exit(f"{self.name}: {line} instead of '{word}': see {self.log.name}")
                if not self.news.wait(end - time.monotonic()):
                    sys.exit(f"{self.name} has not answered '{word}' in {seconds:.0f} s: see {self.log.name}")

    def ask(self, line: str) -> str:
        """Sends a line, and returns the rest of the answer, which begins with the same word."""
        self.tell(line)
        return self.answer(line.split()[0]).partition(" ")[2]

    def kill(self) -> None:
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()


class Member:
    """One of three members, which writes its share of the numbers."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.place = options.directory / f"n{number}"
        self.place.mkdir()
        self.acknowledged = self.place / "acknowledged"
        self.run()

    def run(self) -> None:
        self.process = Process(
            f"n{self.number}", options.node, str(self.place), str(self.number), str(options.port), str(relay_port)
        )
        self.process.answer("started")

    def write(self, first: int, last: int) -> None:
        self.process.tell(f"write {first} {last}")

    def wipe(self) -> None:
        for name in ("raft", "state"):
            shutil.rmtree(self.place / name)


class Cluster:
    def __init__(self) -> None:
        script = pathlib.Path(__file__).with_name("relay.py")
        self.relay = Process("relay", sys.executable, str(script), str(options.port), str(relay_port))
        self.relay.answer("ready")
        self.members = [Member(number) for number in (1, 2, 3)]
        self.counts: collections.Counter[str] = collections.Counter()
        self.leader: Member | None = None
        self.snapshots: set[tuple[int, str]] = set()
        self.numbers = 0

    def acknowledged(self) -> list[int]:
        files = [member.acknowledged for member in self.members if member.acknowledged.exists()]
        return [int(line) for file in files for line in file.read_text().split("\n")[:-1]]

    def lines(self) -> int:
        files = [member.acknowledged for member in self.members if member.acknowledged.exists()]
        return sum(file.read_bytes().count(b"\n") for file in files)

    def wait_for_writes(self, count: int) -> None:
        """Waits for a number of further acknowledgements, or for some seconds if nothing more is written."""
        goal, limit = self.lines() + count, time.monotonic() + 15
        while self.lines() < goal and time.monotonic() < limit:
            time.sleep(0.01)

    def find_leader(self) -> Member | None:
        leader = next((member for member in self.members if member.process.ask("leads") == "true"), None)
        if leader and self.leader and leader is not self.leader:
            self.counts["changes of the leader"] += 1
        self.leader = leader or self.leader
        return leader

    def count_snapshots(self) -> None:
        for member in self.members:
            names = (file.name for file in (member.place / "raft").glob("snapshot-*.meta"))
            self.snapshots.update((member.number, name) for name in names)
        self.counts["snapshots"] = len(self.snapshots)

    def cut(self, member: Member) -> None:
        self.relay.tell(str(member.number))
        self.relay.answer("cut")
        self.counts["cuts"] += 1
        time.sleep(chance.uniform(0.2, 2.5))

    def round(self, number: int) -> None:
        share = math.ceil(options.writes / options.rounds / 3)
        ranges = []
        for member in self.members:
            ranges.append((self.numbers + 1, self.numbers + share))
            self.numbers += share
            member.process.tell(f"write {ranges[-1][0]} {ranges[-1][1]}")
        # The kill comes somewhere in the round's writes, and hits the leader in every second round.
        self.wait_for_writes(chance.randrange(share * 2))
        leader = self.find_leader()
        victim = leader if leader and chance.random() < 0.5 else chance.choice(self.members)
        if number % 5 == 0:
            self.cut(victim)
        victim.process.kill()
        self.counts["kills"] += 1
        self.relay.tell("")
        self.relay.answer("cut")
        is_wiped = number % 10 == 3
        if is_wiped:
            # An empty member has forgotten its votes. So the others must have everything before it starts again.
            self.wait_for_writes(10)
            victim.wipe()
            self.counts["wipes"] += 1
        victim.run()
        if is_wiped:
            # The leader believes that the member still has its entries. The next leader looks.
            while not (leader := self.find_leader()):
                time.sleep(0.1)
            leader.process.ask("resign")
        # It repeats all of its writes of this round. Those that are in the queue are not queued again.
        first, last = ranges[victim.number - 1]
        victim.process.tell(f"write {first} {last}")
        for member, (_, last) in zip(self.members, ranges):
            member.process.answer(f"write {last}")
        self.count_snapshots()

    def compare(self) -> bool:
        """Whether all members have the same state, with each write once."""
        index = self.members[0].process.ask("digest")
        states = set()
        for member in self.members:
            while (state := member.process.ask(f"state {index}")).startswith("none"):
                time.sleep(0.05)
            say(f"n{member.number}: digest at {index}, writes in the queue: {state}")
            states.add(state)
            member.process.ask("numbers")
            queued = collections.Counter(map(int, (member.place / "numbers").read_text().split()))
            lost = [write for write in set(self.acknowledged()) if write not in queued]
            doubled = [write for write, count in queued.items() if count > 1]
            say(f"n{member.number}: acknowledged writes that are lost: {len(lost)}, doubled: {len(doubled)}")
            if lost or doubled or len(queued) != self.numbers:
                return False
        return len(states) == 1


say(f"seed {options.seed}: {options.writes} writes, {options.rounds} rounds")
options.directory.mkdir(parents=True, exist_ok=True)
cluster = Cluster()
try:
    for number in range(1, options.rounds + 1):
        cluster.round(number)
        if number % 10 == 0 or number == options.rounds:
            say(f"round {number}: {len(set(cluster.acknowledged()))} writes acknowledged, {dict(cluster.counts)}")
    is_equal = cluster.compare()
finally:
    for process in [cluster.relay] + [member.process for member in cluster.members]:
        process.kill()
say("all members have the same content, and each write once" if is_equal else "FAILED")
sys.exit(not is_equal)
