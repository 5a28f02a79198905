#!/usr/bin/env python3
"""Measures how fast a backlog crosses a long link, beside a NATS JetStream mirror over the same link.

Each contestant has one turn in each round. A rate is the median of all rounds, and a ratio the median of their ratios.
NATS_SERVER names the program of NATS. The files are below TMPDIR."""

import argparse
import contextlib
import functools
import http.server
import itertools
import json
import multiprocessing
import os
import pathlib
import random
import re
import socket
import statistics
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator

import zstandard
from http_rates import ask_nats, ask_node, free_port, once_running
from slow_link import relay

ROUND_TRIP, BITS_PER_SECOND = 0.1, 100e6
WARM_UP_SECONDS, SECONDS = 2.0, 3.0
# For each size of the values, a backlog that the link cannot carry within one turn.
BACKLOGS = {128: 1_200_000, 1024: 200_000, 16_384: 14_000}
NATS = os.environ.get("NATS_SERVER", "nats-server")


@functools.cache
def values(size: int) -> list[str]:
    """Orders in JSON. They repeat only after 4 MiB, which is more than a batch holds."""
    seeded = random.Random(size)
    words = ["ordered", "packed", "returned", "lisbon", "oslo", "seoul", "quito", "invoice", "voucher", "red", "medium"]

    def order() -> str:
        text = f'{{"order":{seeded.getrandbits(32)},"customer":"{seeded.getrandbits(40):x}","items":"'
        while len(text) < size:
            text += f"{seeded.choice(words)} {seeded.randrange(10_000)} "
        return text[: size - 2] + '"}'

    return [order() for _ in range((4 << 20) // size)]


def line(key: object, value: str) -> str:
    return f'{{"key":"order:{key}","value":{json.dumps(value)}}}\n'


class Receiver(http.server.ThreadingHTTPServer):
    """Checks the order of the batches, and counts their entries; it does not store them."""

    request_queue_size = 128

    def __init__(self, announces: bool) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.announces, self.through, self.is_in_order, self.turn = announces, 0, True, threading.Condition()
        self.observe: Callable[[bytes], object] = len
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def handle_error(self, request: object, client_address: object) -> None:
        """A turn ends by killing the sender, which cuts requests off."""


class Handler(http.server.BaseHTTPRequestHandler):
    server: Receiver
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        body, receiver, status = self.rfile.read(int(self.headers["Content-Length"])), self.server, 200
        if self.headers["Content-Encoding"] == "zstd":
            body = zstandard.decompress(body)
        with receiver.turn:
            if not receiver.turn.wait_for(lambda: receiver.through >= int(self.headers.get("Holdfast-After", 0)), 2):
                status = 425
            elif body:
                first = json.loads(body[: body.index(b"\n")])["position"]
                receiver.is_in_order &= first <= receiver.through + 1
                receiver.through = max(receiver.through, first + body.count(b"\n") - 1)
                receiver.observe(body)
                receiver.turn.notify_all()
        self.send_response_only(status)
        if receiver.announces:
            self.send_header("Accept-Encoding", "zstd")
            self.send_header("Holdfast-Window", "16")
        self.send_header("Content-Length", "0")
        self.end_headers()


class Turn(contextlib.ExitStack):
    """The directory and the processes of one measurement."""

    def __init__(self) -> None:
        super().__init__()
        self.directory = pathlib.Path(self.enter_context(tempfile.TemporaryDirectory()))

    def start(self, *command: object) -> None:
        with open(self.directory / "log", "ab") as log:
            words, environment = [str(word) for word in command], os.environ | {"no_proxy": "*"}
            process = subprocess.Popen(words, cwd=self.directory, env=environment, stdout=log, stderr=log)
        self.callback(process.wait)
        self.callback(process.kill)

    def link(self, far_port: int) -> int:
        port = free_port()
        arguments = (port, far_port, ROUND_TRIP, BITS_PER_SECOND)
        process = multiprocessing.get_context("spawn").Process(target=relay, args=arguments)
        process.start()
        self.callback(process.join)
        self.callback(process.kill)
        once_running(lambda: socket.create_connection(("127.0.0.1", port)).close())
        return port

    def receiver(self, announces: bool) -> tuple[Receiver, str]:
        receiver = self.enter_context(Receiver(announces))
        self.callback(receiver.shutdown)
        return receiver, f"http://127.0.0.1:{self.link(receiver.server_port)}/writes"


def rate(arrived: Callable[[], int], backlog: int) -> float:
    """Writes per second between two arrivals, from the end of the warm-up on."""

    def arrivals() -> Iterator[tuple[float, int]]:
        count, deadline = 0, time.monotonic() + 60
        while count < backlog:
            if time.monotonic() > deadline:
                raise TimeoutError("Nothing arrives.")
            time.sleep(0.02)
            if (now := arrived()) > count:
                count = now
                yield time.monotonic(), count

    seen = arrivals()
    start = next(seen)[0] + WARM_UP_SECONDS
    measured = [*itertools.takewhile(lambda a: a[0] < start + SECONDS, (a for a in seen if a[0] >= start))]
    return (measured[-1][1] - measured[0][1]) / (measured[-1][0] - measured[0][0])


def holdfast_rate(tool: str, size: int, announces: bool, node: str | None = None) -> float:
    with Turn() as turn:
        backlog, store = BACKLOGS[size] // (1 if announces else 4), turn.directory / "store"
        with open(turn.directory / "writes", "w") as writes:
            writes.writelines(map(line, range(backlog), itertools.cycle(values(size))))
        run = functools.partial(subprocess.run, check=True, capture_output=True)
        run([tool, "init", store, "--local", "us", "--regions", "us,eu"])
        with open(turn.directory / "writes") as writes:
            run([tool, "append", store, "--region", "eu"], stdin=writes)
        receiver, url = turn.receiver(announces)
        if node:
            turn.start(node, store, "--listen", f"127.0.0.1:{free_port()}", "--region", f"eu={url}")
        else:
            turn.start(tool, "replay", store, "--region", "eu", "--post", url)
        result = rate(lambda: receiver.through, backlog)
        if not receiver.is_in_order:
            raise AssertionError("A batch arrived before its predecessor.")
        return result


def nats_version() -> str:
    return subprocess.check_output([NATS, "--version"], text=True)


def nats_rate(size: int) -> float:
    with Turn() as turn:
        backlog, near, far, leaf = BACKLOGS[size] // 2, free_port(), free_port(), free_port()
        # Version 2.10 compresses. At this round trip it would choose a level that makes the processor its limit.
        compression = "" if "v2.9." in nats_version() else ", compression: s2_fast"
        leaves = {
            "far": (far, f"listen: 127.0.0.1:{leaf}, no_advertise: true{compression}"),
            "near": (near, f'remotes: [{{url: "nats://127.0.0.1:{turn.link(leaf)}"{compression}}}]'),
        }
        for name, (port, leafnodes) in leaves.items():
            settings = f"listen: 127.0.0.1:{port}\njetstream {{store_dir: {name}, domain: {name}}}\n"
            (turn.directory / f"{name}.conf").write_text(f"server_name: {name}\n{settings}leafnodes {{{leafnodes}}}\n")
            turn.start(NATS, "--config", f"{name}.conf")
            once_running(functools.partial(ask_nats, port, "$JS.API.INFO"))
        ask_nats(near, "$JS.API.STREAM.CREATE.eu", '{"name":"eu","subjects":["eu"]}')

        def stored(port: int) -> int:
            return int(ask_nats(port, "$JS.API.STREAM.INFO.eu")["state"]["messages"])

        with socket.create_connection(("127.0.0.1", near)) as publisher:
            publisher.sendall(b'CONNECT {"verbose":false}\r\n')
            messages, published = "".join(f"PUB eu {size}\r\n{value}\r\n" for value in values(size)).encode(), 0
            while published < backlog:
                publisher.sendall(messages)
                published += len(values(size))
                while stored(near) < published:
                    time.sleep(0.02)
        once_running(lambda: ask_nats(far, "$JS.near.API.INFO"))
        mirror = '{"name":"eu","mirror":{"name":"eu","external":{"api":"$JS.near.API"}}}'
        ask_nats(far, "$JS.API.STREAM.CREATE.eu", mirror)
        return rate(lambda: stored(far), published)


def median_delay(node: str) -> float:
    """Seconds from the moment at which a write is due until it arrives, at 1,000 writes a second."""
    with Turn() as turn:
        (receiver, url), port, arrivals = turn.receiver(announces=True), free_port(), dict[int, float]()
        receiver.observe = lambda body: [
            arrivals.setdefault(int(n), time.monotonic()) for n in re.findall(rb"order:(\d+)", body)
        ]
        turn.start(node, "store", "--listen", f"127.0.0.1:{port}", "--region", f"eu={url}")
        once_running(lambda: ask_node(port, "/configure", b'{"local":"us","regions":["us","eu"]}'))
        start, sent = time.monotonic(), 0
        while sent < 1000 * (WARM_UP_SECONDS + SECONDS):
            time.sleep(max(0, start + sent / 1000 - time.monotonic()))
            due = range(sent, max(sent + 1, int(1000 * (time.monotonic() - start))))
            ask_node(port, "/append?region=eu", "".join(line(n, values(128)[n]) for n in due).encode())
            sent = due.stop
        with receiver.turn:
            receiver.turn.wait_for(lambda: len(arrivals) == sent, 30)
        return statistics.median(arrivals[n] - start - n / 1000 for n in range(int(1000 * WARM_UP_SECONDS), sent))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tool", type=os.path.abspath, help="a release build of holdfast")
    parser.add_argument("--node", type=os.path.abspath, help="also measures this holdfast-node, and its delay")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    print(f"{ROUND_TRIP * 1000:.0f} ms, {BITS_PER_SECOND / 1e6:.0f} Mbit/s, {nats_version()}")
    print(f"{'bytes':>6}  {'sender':<32}{'writes/s':>9}{'x NATS':>8}")
    for size in BACKLOGS:
        contestants = {
            "NATS mirror": functools.partial(nats_rate, size),
            "holdfast replay, plain receiver": functools.partial(holdfast_rate, options.tool, size, False),
            "holdfast replay": functools.partial(holdfast_rate, options.tool, size, True),
        }
        if options.node:
            contestants["holdfast-node"] = functools.partial(holdfast_rate, options.tool, size, True, options.node)
        rounds = [{name: measure() for name, measure in contestants.items()} for _ in range(options.rounds)]
        for name in contestants:
            ratio = statistics.median(rates[name] / rates["NATS mirror"] for rates in rounds)
            print(f"{size:>6}  {name:<32}{statistics.median(r[name] for r in rounds):>9,.0f}{ratio:>8.2f}", flush=True)
    if options.node:
        delay = statistics.median(median_delay(options.node) for _ in range(options.rounds))
        print(f"\nAt 1,000 writes a second, the median delay through holdfast-node is {delay * 1000:.0f} ms.")


if __name__ == "__main__":
    main()
