#!/usr/bin/env python3
"""Counts the instructions that holdfast-node executes in user space for an append over HTTP."""

import argparse
import contextlib
import http.client
import os
import pathlib
import random
import re
import socket
import string
import subprocess
import sys
import tempfile
import time

HERE = pathlib.Path(__file__).parent
WARM_UP_APPENDS, COUNTED_APPENDS = 64, 256


def start_node(program: str, work: pathlib.Path, cleanup: contextlib.ExitStack) -> int:
    """Starts a node under callgrind, and returns its port."""
    # Valgrind 3.19 fails on Swift's debug information.
    subprocess.run(["strip", "--strip-debug", "-o", work / "node", program], check=True)
    subprocess.run(["cc", "-O2", "-fPIC", "-shared", "-o", work / "counting.so", HERE / "counting.c"], check=True)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = int(listener.getsockname()[1])
    # The node calls shutdown(2) after a response with 'Connection: close', so such a request ends a round.
    command = ["valgrind", "--quiet", "--tool=callgrind", "--fair-sched=yes", "--dump-before=shutdown"]
    # Leave out the thread pool. Small appends do not use it, and its periodic tasks would make a slow run count more.
    command += ["--toggle-collect=_dispatch_worker_thread", "--collect-atstart=yes"]
    command += ["--callgrind-out-file=counts", "./node", "data", "--listen", f"127.0.0.1:{port}"]
    environment = os.environ | {"LD_PRELOAD": str(work / "counting.so")}
    with open(work / "log", "wb") as log:
        node = cleanup.enter_context(subprocess.Popen(command, cwd=work, env=environment, stderr=log))
    cleanup.callback(node.kill)
    deadline = time.monotonic() + 300
    while node.poll() is None and time.monotonic() < deadline:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=120)
        with contextlib.suppress(ConnectionError), contextlib.closing(connection):
            connection.request("POST", "/configure", '{"local":"us","regions":["us","eu"],"suspectAfterMs":3600000}')
            if connection.getresponse().status == 200:
                return port
        time.sleep(0.1)
    sys.exit(f"The node has not started: {(work / 'log').read_text()}")


def append_on_each(connections: list[socket.socket], dice: random.Random) -> None:
    for connection in connections:
        value = "".join(dice.choices(string.ascii_lowercase, k=128))
        body = f'{{"key":"key:{dice.randrange(10**10):010}","value":"{value}"}}'
        head = f"POST /append?region=eu HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n\r\n"
        connection.sendall((head + body).encode())
    for connection in connections:
        response = http.client.HTTPResponse(connection)
        response.begin()
        if b'"accepted":1' not in (receipt := response.read()):
            sys.exit(f"An append has failed: {receipt!r}")


def end_round(port: int, dump: pathlib.Path) -> int:
    """Returns the number of instructions since the end of the previous round."""
    with socket.create_connection(("127.0.0.1", port), timeout=120) as connection:
        connection.sendall(b"GET /live HTTP/1.0\r\n\r\n")
        while connection.recv(4096):
            pass
    return int(re.findall(r"^totals: (\d+)", dump.read_text(), re.MULTILINE)[0])


def measure(program: str, clients: int) -> int:
    with contextlib.ExitStack() as cleanup:
        work = pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        port, dice = start_node(program, work, cleanup), random.Random(0)
        address = ("127.0.0.1", port)
        connections = [cleanup.enter_context(socket.create_connection(address, timeout=120)) for _ in range(clients)]
        for number, appends in enumerate([WARM_UP_APPENDS, COUNTED_APPENDS], start=1):
            for _ in range(appends // clients):
                append_on_each(connections, dice)
            count = end_round(port, work / f"counts.{number}")
    return count // COUNTED_APPENDS


def compare(count: int, path: pathlib.Path) -> None:
    baseline = int(path.read_text())
    if count > baseline * 1.05:
        sys.exit(f"That is {count / baseline - 1:.0%} more than the {baseline:,} in {path}.")
    if count < baseline * 0.8:
        sys.exit(
            f"That is far below the {baseline:,} in {path}. Check that appends have not moved to the thread pool, "
            "which is not counted, and then store the new count with --accept."
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("node", help="the path of holdfast-node")
    parser.add_argument("--clients", type=int, default=1, choices=[1, 16, 64])
    parser.add_argument("--baseline", type=pathlib.Path, help="fail if the count is 5 %% above the one in this file")
    parser.add_argument("--accept", action="store_true", help="store the count as the baseline")
    options = parser.parse_args()
    count = measure(options.node, options.clients)
    print(f"An append over HTTP takes {count:,} instructions.")
    if options.baseline and options.accept:
        options.baseline.write_text(f"{count}\n")
    elif options.baseline:
        compare(count, options.baseline)


if __name__ == "__main__":
    main()
