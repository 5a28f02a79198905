#!/usr/bin/env python3
"""Times each interface with its default settings beside a peer, and prints the rows with the largest gap first.

'Tools/bench --interfaces' builds the programs and runs this. A ratio is Holdfast's speed as a multiple of the peer's,
and the median of alternating rounds. The files are below TMPDIR."""

import argparse
import contextlib
import json
import os
import random
import shutil
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path

import holdfast
import http_rates

# The work, the peer, and the ratio of one round.
Rows = Iterator[tuple[str, str, float]]

SIZES = ((1000, 128), (300_000, 128), (3000, 16_384))
LIBRARY = ("append-1-128", "append-256-128", "append-256-16384", "tasks-64-128", "replay-128", "churn-100000-128")
TABLE = (
    "pragma journal_mode=wal; create table q(position integer primary key, origin, incarnation, sequence, key, value)"
)
IMPORT = "sqlite3 q.db '.import --csv in.csv q'"
# Each subcommand and its peer, in an order in which each finds its input.
TOOL = {
    "append": ("append s --region eu in.jsonl", IMPORT),
    "records": ("records s --values utf8", "sqlite3 -json q.db 'select * from q'"),
    "records as CSV": ("records s --values utf8 --format csv", "sqlite3 -csv q.db 'select * from q'"),
    "records as a table": ("records s --values utf8 --format table", "sqlite3 -column q.db 'select * from q'"),
    "records of a key": ("records s --key user:77", "sqlite3 q.db \"select * from q where key = 'user:77'\""),
    "queues": ("queues s", "sqlite3 q.db 'select max(position) from q'"),
    "dump": ("dump s >s.dump", "sqlite3 q.db .dump >q.dump"),
    "load": ("load s2 s.dump", "sqlite3 q2.db <q.dump"),
    "check": ("check s", "sqlite3 q.db 'pragma integrity_check'"),
    "backup": ("backup s --to b", "sqlite3 q.db '.backup q3.db'"),
    "compact": ("compact s --in-place --yes", "sqlite3 q.db vacuum"),
}


def shell(command: str) -> str:
    done = subprocess.run(command, shell=True, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        sys.exit(f"'{command}' has failed:\n{done.stderr}")
    return done.stdout


def seconds(work: Callable[..., object], *arguments: object) -> float:
    start = time.perf_counter()
    work(*arguments)
    return time.perf_counter() - start


def command_seconds(command: str) -> float:
    return seconds(shell, f"exec >/dev/null; {command}")


def orders(count: int, size: int, seed: int) -> list[str]:
    """Text that compresses about as well as records do, and needs no quotes in CSV."""
    numbers = random.Random(seed)

    def order() -> str:
        return f"order={numbers.randrange(10**7)} sku=A-{numbers.randrange(65536)} state={numbers.choice('ABC')} paid "

    return ["".join(order() for _ in range(size // 30 + 1))[: size - 1] + "." for _ in range(count)]


def library(program: str, rounds: int, seed: int) -> Rows:
    options = f"--rounds {rounds} --seed {seed}"
    works = " ".join(f"--only {work}-json" for work in LIBRARY)
    peers = " ".join(f"--peer {peer}" for peer in ("holdfast-zstd", "sqlite", "rocksdb", "leveldb", "redis"))
    shell(f"{program} --full {works} {peers} {options} --json library.jsonl")
    figures: dict[str, dict[str, list[float]]] = defaultdict(dict)
    for row in map(json.loads, Path("library.jsonl").read_text().splitlines()):
        if row["type"] == "figures" and row["unit"] == "entries/s":
            figures[row["work"]][row["peer"]] = row["values"]
    for work, rates in figures.items():
        ours = rates.pop("holdfast-zstd")
        best = max(rates, key=lambda peer: statistics.median(rates[peer]))
        yield from ((f"library: {work}", best, our / their) for our, their in zip(ours, rates[best], strict=True))
    for size, service, loop in map(str.split, shell(f"{program} --service service {options}").splitlines()):
        yield f"library: ReplayService, {size} B", "a loop over batches", float(loop) / float(service)


def tool_and_plug(tool: str, plug: str, values: list[str]) -> Rows:
    """One round on new stores in the current directory."""
    size = f"{len(values):,} x {len(values[0])} B"
    with open("in.jsonl", "w") as lines, open("in.csv", "w") as rows, open("in.txt", "w") as pairs:
        for number, value in enumerate(values, 1):
            key = f"user:{number}"
            lines.write(f'{{"origin":"us","incarnation":1,"sequence":{number},"key":"{key}","value":"{value}"}}\n')
            rows.write(f"{number},us,1,{number},{key},{value}\n")
            pairs.write(f"{key},{value}\n")
    shell(f"{tool} init s --local us --regions us,eu; sqlite3 q.db '{TABLE}'; sync -f .")
    peers = {}
    for name, (ours, theirs) in TOOL.items():
        peers[name] = command_seconds(theirs)
        yield f"tool: {name}, {size}", "sqlite3", peers[name] / command_seconds(f"{tool} {ours}")
    listed = command_seconds(f"{tool} records s --values base64")
    shell(f"{tool} park s --region eu --key-prefix user: --yes")
    yield f"tool: dlq export, {size}", "records", listed / command_seconds(f"{tool} dlq export s")
    queued, snapshot = map(float, shell(f"{plug} <in.txt").split())
    yield f"libholdfast: append, {size}", "sqlite3's import", peers["append"] / queued
    yield f"libholdfast: snapshot, {size}", "sqlite3's backup", peers["backup"] / snapshot


def node(program: str, rounds: int) -> Rows:
    # Debian's redis-tools has the server under this other name.
    os.symlink(shutil.which("redis-check-rdb") or sys.exit("Install redis-tools."), "redis-server")
    os.environ["PATH"] += f":{Path.cwd()}"
    with contextlib.ExitStack() as cleanup:
        for rates in http_rates.measure(program, ["local", "redis-sync"], rounds, cleanup):
            for count in http_rates.CLIENTS:
                yield f"node: {count} clients", "synced Redis", rates["local", count] / rates["redis-sync", count]


def python(program: str, values: list[str]) -> Rows:
    """One round of appends through a node, beside transactions of a database in this process."""
    with contextlib.ExitStack() as cleanup:
        server = http_rates.Contestant("holdfast", Path("node").resolve(), cleanup)
        http_rates.start("local", server, program)
        server.configure()
        client = holdfast.Client(f"http://127.0.0.1:{server.port}")
        database = cleanup.enter_context(contextlib.closing(sqlite3.connect("python.db")))
        database.executescript(f"{TABLE}; pragma synchronous=full")

        def append(batch: list[str]) -> None:
            client.append("eu", [holdfast.put("key", value) for value in batch])

        def insert(batch: list[str]) -> None:
            with database:
                database.executemany("insert into q(key, value) values ('key', ?)", zip(batch))

        for count in (1, 256):
            ours, theirs = (sum(seconds(work, values[:count]) for _ in range(200)) for work in (append, insert))
            yield f"Python: batches of {count}", "the module sqlite3", theirs / ours


@contextlib.contextmanager
def new_directory() -> Iterator[None]:
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        yield


def measure(options: argparse.Namespace) -> Rows:
    with new_directory():
        yield from library(f"{options.programs}/HoldfastBench", options.rounds, options.seed)
        source, prefix, plug = Path(__file__).with_name("plug_rates.c"), options.prefix, Path("plug_rates").resolve()
        shell(f"cc -O2 -o {plug} {source} -I{prefix}/include -L{prefix}/lib -lholdfast -Wl,-rpath,{prefix}/lib")
        for count, size in SIZES:
            values = orders(count, size, options.seed)
            for _ in range(options.rounds):
                with new_directory():
                    yield from tool_and_plug(f"{options.programs}/holdfast", str(plug), values)
        if options.node:
            yield from node(options.node, options.rounds)
            for _ in range(options.rounds):
                with new_directory():
                    yield from python(options.node, orders(256, 128, options.seed))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=os.path.abspath, help="the directory of HoldfastBench and holdfast")
    parser.add_argument("prefix", type=os.path.abspath, help="the prefix of libholdfast")
    parser.add_argument("--node", type=os.path.abspath, help="a release build of holdfast-node, also for Python's rows")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="by default, a new one")
    options = parser.parse_args()
    ratios: dict[tuple[str, str], list[float]] = defaultdict(list)
    for work, peer, ratio in measure(options):
        ratios[work, peer].append(ratio)
    print(f"Seed {options.seed}\n\n| Work | Peer | Ratio | Range |\n|---|---|--:|--:|")
    for (work, peer), found in sorted(ratios.items(), key=lambda row: statistics.median(row[1])):
        print(f"| {work} | {peer} | {statistics.median(found):.2f} | {min(found):.2f} to {max(found):.2f} |")


if __name__ == "__main__":
    main()
