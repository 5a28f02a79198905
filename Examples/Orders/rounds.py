#!/usr/bin/env python3
"""Runs a service for orders in three regions. Clients order all the time, while regions are killed and the lead moves.

The exit code is 0 only if each region has each order once."""

import argparse
import collections
import http.client
import json
import os
import pathlib
import random
import shutil
import signal
import socket
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "ControlSocket"))
from holdfast import Holdfast, HoldfastError

REGIONS = ["us", "eu", "ap"]
HOME = REGIONS[-1]
os.environ.setdefault("REGION_TOKEN", os.urandom(16).hex())


def free_ports(count):
    """Ports below those that the system gives to clients, so that each is still free after a restart."""
    def is_free(port):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
                return True
            except OSError:
                return False
    return [port for port in random.SystemRandom().sample(range(20000, 30000), 10 * count) if is_free(port)][:count]


def until(what, is_so):
    end = time.monotonic() + 180
    while not (result := is_so()):
        if time.monotonic() > end:
            raise SystemExit(f"FAILED: waited in vain until {what}")
        time.sleep(0.05)
    return result


class Regions:
    """The processes of the service, and their clients."""

    def __init__(self, program, directory):
        self.program, self.directory, self.store = program, directory, f"{directory}/{HOME}/store"
        self.ports, self.processes = dict(zip(REGIONS, free_ports(3))), {}
        self.placed, self.is_ordering = [], True

    def words(self, region):
        return [self.program, region, f"{self.directory}/{region}", *(f"{r}=http://127.0.0.1:{p}" for r, p in self.ports.items())]

    def start(self, region):
        pathlib.Path(self.directory, region).mkdir(exist_ok=True)
        with open(f"{self.directory}/{region}.log", "a") as log:
            self.processes[region] = subprocess.Popen(self.words(region), stdout=log, stderr=log)

    def kill(self, region):
        self.processes[region].kill()
        self.processes[region].wait()

    def sql(self, region, statement):
        database = sqlite3.connect(f"{self.directory}/{region}/orders.sqlite", timeout=60, isolation_level=None)
        try:
            return [row[0] for row in database.execute(statement)]
        finally:
            database.close()

    def ask(self, kind, **members):
        """The controller's answer; None if it refuses, or does not run."""
        try:
            with Holdfast(self.store) as store:
                return store.request(kind, **members)[0]
        except (HoldfastError, OSError):
            return None

    def leader(self):
        """Waits until all regions are healthy, and returns the one that leads."""
        def look():
            health = self.ask("health")
            return health and all(row["state"] == "healthy" for row in health["regions"]) and health["actingPrimary"]
        return until("all regions are healthy", look)

    def is_relayed(self, region):
        return not self.sql(region, "SELECT 1 FROM holdfast_outbox")

    def is_delivered(self):
        return all(row["entries"] == 0 for row in self.ask("health")["regions"])

    def offer(self, name, region):
        """Sends an order to one region, and returns whether it is taken."""
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[region], timeout=10)
        try:
            connection.request("PUT", f"/orders/{name}", json.dumps({"item": name, "count": 1}), {"Content-Type": "application/json"})
            return connection.getresponse().status in (200, 201)
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()

    def order(self, name):
        until(f"a region takes {name}", lambda: any(self.offer(name, region) for region in REGIONS))
        self.placed.append(name)

    def client(self, prefix):
        number = 0
        while self.is_ordering:
            number += 1
            self.order(f"{prefix}-{number}")
            time.sleep(0.1)

    def go_on(self):
        count = len(self.placed)
        until("more orders are taken", lambda: len(self.placed) > count + 10)


def kill(regions, region, chance):
    leader = regions.leader()
    regions.kill(region)
    if region == leader != HOME and chance.random() < 0.7:
        regions.go_on()
    else:
        time.sleep(chance.uniform(0, 2))
    regions.start(region)
    return f"SIGKILL of {region}, while {leader} led"


def move(regions, chance, among=REGIONS):
    leader = regions.leader()
    target = chance.choice([region for region in among if region != leader])
    until(f"{target} leads", lambda: regions.ask("switchover", region=target) or regions.leader() == target)
    return f"planned move from {leader} to {target}"


def repeat(regions, chance):
    """A region commits an order that cannot leave its outbox, and dies. The client orders again in the next primary."""
    name = f"repeated-{len(regions.placed)}"
    move(regions, chance, among=REGIONS[:-1])
    regions.go_on()
    leader = regions.leader()
    regions.kill(HOME)
    is_taken = regions.offer(name, leader)
    regions.kill(leader)
    regions.start(HOME)
    regions.order(name)
    regions.start(leader)
    return f"{leader} {'took' if is_taken else 'refused'} an order and died; the client repeated it in another region"


def operate(regions, chance, tool):
    """An operator pauses, limits, parks, retries and fails over with the tool, while the service runs."""
    def holdfast(subcommand, *words):
        done = subprocess.run([tool, *subcommand.split(), regions.store, *words, "--format", "jsonl"], capture_output=True, text=True)
        if done.returncode:
            raise SystemExit(f"FAILED: holdfast {subcommand} {' '.join(words)}: {done.stderr}")
        return [json.loads(line) for line in done.stdout.splitlines()]

    leader = regions.leader()
    other, name = chance.choice([region for region in REGIONS if region != leader]), f"refused-{len(regions.placed)}"
    queue = lambda: next(row for row in holdfast("queues") if row["region"] == other)
    holdfast("region pause", other, "--reason", "drill")
    until("the queue has grown", lambda: queue()["entries"] > 20)
    holdfast("region limits", other, "--entries", "10")
    until("writes wait in the outbox", lambda: regions.sql(leader, "SELECT count(*) FROM holdfast_outbox")[0] > 10)
    holdfast("region limits", other, "--entries", "none")
    holdfast("region resume", other)
    holdfast("region replay", other, "--attempts-max", "1", "--exhausted", "park")
    regions.sql(other, f"CREATE TRIGGER no BEFORE INSERT ON orders WHEN new.item = '{name}' BEGIN SELECT raise(ABORT, 'no'); END")
    regions.order(name)
    until("the order is a dead letter", lambda: queue()["dead"])
    regions.sql(other, "DROP TRIGGER no")
    holdfast("region replay", other, "--attempts-max", "none")
    holdfast("dlq retry", "--region", other, "--all")
    holdfast("region fail", regions.leader())
    return f"the tool paused, limited and resumed {other}, retried its dead letter, and failed {leader} over"


def count(regions):
    """Waits until the outboxes are empty and each region has each order, and then looks for one that is there twice."""
    wanted = collections.Counter(regions.placed)
    for region in REGIONS:
        until(f"the outbox of {region} is empty", lambda: regions.is_relayed(region))
    until("the queues are empty", regions.is_delivered)
    for region in REGIONS:
        found = collections.Counter(regions.sql(region, "SELECT item FROM orders"))
        if found != wanted:
            raise SystemExit(f"FAILED: {region} lacks {list(wanted - found)[:9]}, and has too many of {list(found - wanted)[:9]}")
        print(f"{region} has all {len(wanted)} orders, each once")


def run(regions, drills, seconds, chance):
    """Runs each drill at least once, in a random order, while clients order; then counts, and ends the regions."""
    clients = [threading.Thread(target=regions.client, args=(name,), daemon=True) for name in ("tea", "rice", "salt")]
    for client in clients:
        client.start()
    end = time.monotonic() + seconds
    while True:
        for drill in chance.sample(drills, len(drills)):
            regions.go_on()
            print(f"{len(regions.placed)} orders: {drill()}", flush=True)
        if time.monotonic() >= end:
            break
    regions.go_on()
    regions.is_ordering = False
    for client in clients:
        client.join()
    count(regions)
    for region in REGIONS:
        regions.processes[region].terminate()
        if regions.processes[region].wait(8):
            raise SystemExit(f"FAILED: {region} did not end cleanly after SIGTERM")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program")
    parser.add_argument("--serve", action="store_true", help="only start the regions, until Ctrl-C")
    parser.add_argument("--seconds", type=int, default=0, help="repeat the rounds for this long")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--tool", help="the program holdfast; adds a round of an operator's commands")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    regions, chance = Regions(options.program, tempfile.mkdtemp()), random.Random(options.seed)
    drills = [lambda region=region: kill(regions, region, chance) for region in REGIONS]
    drills += [lambda: move(regions, chance), lambda: repeat(regions, chance)]
    drills += [lambda: operate(regions, chance, options.tool)] * bool(options.tool)
    print(f"The databases and logs are in {regions.directory}; they stay there after a failure.")
    try:
        for region in REGIONS:
            regions.start(region)
        if options.serve:
            print(f"{regions.leader()} leads. Try:\n  holdfast queues {regions.store} --watch")
            print(f"""  curl -LX PUT --json '{{"item":"tea","count":2}}' 127.0.0.1:{regions.ports['eu']}/orders/7""", flush=True)
            signal.pause()
        run(regions, drills, options.seconds, chance)
    except KeyboardInterrupt:
        if not options.serve:
            raise
    finally:
        for region in regions.processes:
            regions.kill(region)
    shutil.rmtree(regions.directory)


if __name__ == "__main__":
    main()
