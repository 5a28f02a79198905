#!/usr/bin/env python3
"""Measures appends over the control socket: socket_rates.py "$(Tools/bench --build)" [ROUNDS]

A caller inside the service, clients of its socket, and clients of Redis with 'appendfsync always' take turns of a second.
Each has one write under way. The files are below TMPDIR. A ratio is the median of the ratios of all rounds."""

import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time


def measure(program, rounds, directory):
    client = f"{directory}/client"
    subprocess.run(["cc", "-O2", "-o", client, pathlib.Path(__file__).with_name("socket_client.c")], check=True)
    sockets = {"holdfast": f"{directory}/store/control.sock", "redis": f"{directory}/redis.sock"}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    service = subprocess.Popen([program, "--serve", f"{directory}/store"], **pipes)
    # Debian's redis-tools has the server under this other name.
    options = ["--port", "0", "--unixsocket", sockets["redis"], "--dir", directory, "--save", "", "--appendonly", "yes"]
    options += ["--appendfsync", "always", "--auto-aof-rewrite-percentage", "0", "--logfile", "redis.log"]
    redis = subprocess.Popen(["redis-server", *options], executable="redis-check-rdb")

    def inside():
        service.stdin.write("1\n")
        return float(service.stdout.readline())

    def clients(server, count):
        return lambda: float(subprocess.check_output([client, server, sockets[server], str(count), "1"]))

    turns = {"inside": inside}
    turns |= {f"{server} {count}": clients(server, count) for count in (1, 16) for server in sockets}
    try:
        while not all(map(os.path.exists, sockets.values())):
            if service.poll() is not None or redis.poll() is not None:
                sys.exit("A server has ended.")
            time.sleep(0.05)
        # The first round does not count.
        return [{name: turn() for name, turn in turns.items()} for _ in range(rounds + 1)][1:]
    finally:
        for server in (service, redis):
            server.kill()
            server.wait()


if len(sys.argv) < 2:
    sys.exit(__doc__)
with tempfile.TemporaryDirectory() as place:
    results = measure(sys.argv[1], int(sys.argv[2]) if len(sys.argv) > 2 else 7, place)
for name in results[0]:
    print(f"{name:12} {statistics.median(result[name] for result in results):9,.0f} appends/s")
for ours, other in [("holdfast 1", "inside"), ("holdfast 1", "redis 1"), ("holdfast 16", "redis 16")]:
    print(f"{ours} / {other}: {statistics.median(result[ours] / result[other] for result in results):.2f}")
