#!/usr/bin/env python3
"""Measures the Python client on a local node, beside nats.py on a JetStream server that syncs each message.

The two take turns in each round. A rate is the median of all rounds, and a ratio the median of their ratios.
NATS_SERVER names the program of NATS, which must be version 2.10 or later. The files are below TMPDIR."""

import argparse
import asyncio
import contextlib
import pathlib
import socket
import sqlite3
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import holdfast
import nats
from delivery import values
from http_rates import Contestant, ask_node, free_port, once_running, start_nats

RECEIVER = pathlib.Path(__file__).resolve().parents[1] / "Examples/Python/receiver.py"
VALUES = [value.encode() for value in values(128)]
# For each way to append: the number of callers, the writes in each call, and the numbers of all its writes. The callers
# of nats.py are always tasks.
TASKS = "append, 16 tasks"
APPENDS = {
    "append, 1 caller": (1, 1, range(1024)),
    "append, 16 threads": (16, 1, range(1024, 3072)),
    TASKS: (16, 1, range(3072, 5120)),
    "append, batches of 256": (1, 256, range(5120, 20_480)),
}
TOTAL = 20_480
Rates = dict[str, float]


@contextlib.contextmanager
def timed(rates: Rates, name: str, count: int) -> Iterator[None]:
    started = time.perf_counter()
    yield
    rates[name] = count / (time.perf_counter() - started)


def check(path: pathlib.Path) -> None:
    with contextlib.closing(sqlite3.connect(path)) as database:
        if sorted(value for (value,) in database.execute("SELECT value FROM data")) != sorted(VALUES[:TOTAL]):
            sys.exit(f"{path} does not have each write once.")


def measure_holdfast(server: Contestant, program: pathlib.Path) -> Rates:
    rates: Rates = {}
    port = free_port()
    server.start("env", "RECEIVER_TOKEN=secret", sys.executable, "-B", RECEIVER, "eu.sqlite", port)
    once_running(lambda: socket.create_connection(("127.0.0.1", port)).close())
    (server.directory / "headers").write_text("Authorization: Bearer secret")
    region = [f"--region=eu=http://127.0.0.1:{port}/", "--region-headers=eu=headers"]
    server.start(program, "data", "--listen", f"127.0.0.1:{server.port}", *region)
    server.configure()
    ask_node(server.port, "/pause?region=eu", b"")
    client = server.cleanup.enter_context(holdfast.Client(f"http://127.0.0.1:{server.port}"))

    def append(numbers: range, size: int) -> None:
        for start in range(0, len(numbers), size):
            client.append("eu", [holdfast.put(f"order:{n}", VALUES[n]) for n in numbers[start : start + size]])

    async def append_from_task(numbers: range) -> None:
        for n in numbers:
            await asyncio.to_thread(client.append, "eu", holdfast.put(f"order:{n}", VALUES[n]))

    async def run_tasks(shares: list[range], threads: ThreadPoolExecutor) -> None:
        asyncio.get_running_loop().set_default_executor(threads)
        await asyncio.gather(*map(append_from_task, shares))

    for name, (callers, size, numbers) in APPENDS.items():
        shares = [numbers[n::callers] for n in range(callers)]
        with timed(rates, name, len(numbers)), ThreadPoolExecutor(callers) as threads:
            if name == TASKS:
                asyncio.run(run_tasks(shares, threads))
            else:
                list(threads.map(append, shares, [size] * callers))
    with timed(rates, "receive into SQLite", TOTAL):
        ask_node(server.port, "/resume?region=eu", b"")
        while server.stored():
            time.sleep(0.01)
    return rates


async def measure_nats(server: Contestant) -> Rates:
    rates: Rates = {}
    start_nats(server, "sync_interval: always")
    server.configure()
    client = await nats.connect(f"nats://127.0.0.1:{server.port}")
    stream = client.jetstream(timeout=60)

    async def append(numbers: range, size: int) -> None:
        # The message ID makes a retry safe, as an identity does.
        for start in range(0, len(numbers), size):
            await asyncio.gather(
                *[
                    await stream.publish_async("eu", VALUES[n], headers={"Nats-Msg-Id": f"order:{n}"})
                    for n in numbers[start : start + size]
                ]
            )

    for name, (callers, size, numbers) in APPENDS.items():
        with timed(rates, name, len(numbers)):
            await asyncio.gather(*(append(numbers[n::callers], size) for n in range(callers)))

    database = server.cleanup.enter_context(contextlib.closing(sqlite3.connect(server.directory / "eu.sqlite")))
    database.executescript("""
        PRAGMA journal_mode = WAL;
        PRAGMA synchronous = FULL;
        CREATE TABLE data (key BLOB PRIMARY KEY, value BLOB NOT NULL);
        CREATE TABLE applied AS SELECT 0 AS sequence;
    """)
    settings = nats.js.api.ConsumerConfig(ack_policy=nats.js.api.AckPolicy.ALL, max_ack_pending=TOTAL)
    consumer, applied = await stream.pull_subscribe("eu", "eu", config=settings), 0
    with timed(rates, "receive into SQLite", TOTAL):
        while applied < TOTAL:
            messages = await consumer.fetch(min(2048, TOTAL - applied), timeout=60)
            with database:
                for message in messages[max(0, applied + 1 - messages[0].metadata.sequence.stream) :]:
                    key = (message.headers or {})["Nats-Msg-Id"].encode()
                    database.execute("INSERT OR REPLACE INTO data VALUES (?, ?)", [key, message.data])
                applied = max(applied, messages[-1].metadata.sequence.stream)
                database.execute("UPDATE applied SET sequence = ?", [applied])
            await messages[-1].ack()
    await client.close()
    return rates


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("node", type=pathlib.Path, help="a release build of holdfast-node")
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    rounds: dict[str, list[Rates]] = {"http": [], "nats": []}
    for number in range(options.rounds):
        for protocol in sorted(rounds, reverse=number % 2 == 1):
            with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as cleanup:
                server = Contestant(protocol, pathlib.Path(directory, "server"), cleanup)
                if protocol == "nats":
                    rounds[protocol].append(asyncio.run(measure_nats(server)))
                else:
                    rounds[protocol].append(measure_holdfast(server, options.node.resolve()))
                check(server.directory / "eu.sqlite")
    print(f"{'writes per second':24} {'Holdfast':>9} {'nats.py':>9}  ratio (lowest to highest)")
    for name in rounds["http"][0]:
        ours, theirs = ([rates[name] for rates in turns] for turns in rounds.values())
        ratios = [our / their for our, their in zip(ours, theirs, strict=True)]
        medians = f"{statistics.median(ours):9,.0f} {statistics.median(theirs):9,.0f} {statistics.median(ratios):6.2f}"
        print(f"{name:24} {medians} ({min(ratios):.2f} to {max(ratios):.2f})")


if __name__ == "__main__":
    main()
