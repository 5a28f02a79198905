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
ROUNDS, APPENDS_PER_ROUND = 10, 128
TOLERANCE = 1.05


def start_node(program: str, work: pathlib.Path, cleanup: contextlib.ExitStack) -> int:
    """Starts a node under callgrind, and returns its port."""
    # Valgrind 3.19 fails on Swift's debug information.
    subprocess.run(["strip", "--strip-debug", "-o", work / "node", program], check=True)
    subprocess.run(["cc", "-O2", "-fPIC", "-shared", "-o", work / "counting.so", HERE / "counting.c"], check=True)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = int(listener.getsockname()[1])
    # The node calls shutdown(2) after a response with 'Connection: close', so such a request ends a round.
    command = ["valgrind", "--quiet", "--tool=callgrind", "--fair-sched=yes", "--dump-before=shutdown"]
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
        counts = []
        for number in range(1, ROUNDS + 1):
            for _ in range(APPENDS_PER_ROUND // clients):
                append_on_each(connections, dice)
            counts.append(end_round(port, work / f"counts.{number}"))
    # The minimum excludes the start, and most of the node's periodic work.
    return min(counts) // APPENDS_PER_ROUND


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
    elif options.baseline and count > (baseline := int(options.baseline.read_text())) * TOLERANCE:
        sys.exit(f"That is {count / baseline - 1:.0%} more than the {baseline:,} in {options.baseline}.")


if __name__ == "__main__":
    main()
