#!/usr/bin/env python3
"""Measures appends for two regions while a local node, or three replicas on etcd, deliver them to nginx.

A rate counts until both queues are empty, and is the median of all rounds. The programs take turns in each round. With
several of them, a ratio is the median of the rounds' ratios to the first one. The files are below TMPDIR."""

import argparse
import contextlib
import functools
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import holdfast
from delivery import values
from http_rates import Contestant, ask_node, build_client, free_port, once_running, start_replicas

REGIONS = ("eu", "ap")
SECONDS = 2


@dataclass
class Deployment:
    server: Contestant
    etcd_port: int | None

    def log_length(self) -> int:
        return int(ask_node(self.etcd_port, "/v3/maintenance/status", b"{}")["raftIndex"]) if self.etcd_port else 0

    def measure(self, append: Callable[[int], int]) -> tuple[float, float]:
        """Returns the writes per second, and the entries of etcd's log for each write."""
        entries, start = self.log_length(), time.perf_counter()
        writes = append(self.server.port)
        while self.server.stored():
            if time.perf_counter() > start + 60:
                sys.exit("The queues were not delivered within a minute.")
            time.sleep(0.005)
        return writes / (time.perf_counter() - start), (self.log_length() - entries) / writes


def start_receiver(directory: pathlib.Path, cleanup: contextlib.ExitStack) -> str:
    """Starts an nginx that responds to every batch with 204, and returns its URL."""
    port = free_port()
    paths = " ".join(f"{kind}_temp_path .;" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (directory / "nginx.conf").write_text(
        f"daemon off; master_process off; pid nginx.pid; events {{}} http {{ {paths} access_log off; "
        f"client_max_body_size 0; server {{ listen 127.0.0.1:{port}; return 204; }} }}"
    )
    Contestant("nginx", directory, cleanup).start("/usr/sbin/nginx", "-p", ".", "-e", "stderr", "-c", "nginx.conf")
    return f"http://127.0.0.1:{port}"


def deploy(server: Contestant, node: str, has_replicas: bool, url: str) -> Deployment:
    options = [f"--region={region}={url}/{region}" for region in REGIONS]
    etcd_port = start_replicas(server, node, *options) if has_replicas else None
    if not has_replicas:
        server.start(node, "data", "--listen", f"127.0.0.1:{server.port}", *options)
    once_running(lambda: ask_node(server.port, "/configure", b'{"local":"us","regions":["us","eu","ap"]}'))
    return Deployment(server, etcd_port)


def append_from_c(client: pathlib.Path, connections: int, port: int) -> int:
    query = "&".join(f"region={region}" for region in REGIONS)
    output = subprocess.check_output([client, "holdfast", str(port), str(connections), str(SECONDS), query])
    return int(output.split()[0])


def append_from_python(threads: int, size: int, port: int) -> int:
    writes = [holdfast.put(f"order:{number}", value) for number, value in enumerate(values(128)[:size])]
    end = time.perf_counter() + SECONDS

    def call(client: holdfast.Client) -> int:
        count = 0
        while time.perf_counter() < end:
            client.append(REGIONS, writes)
            count += size
        return count

    with holdfast.Client(f"http://127.0.0.1:{port}") as client, ThreadPoolExecutor(threads) as pool:
        return sum(pool.map(call, [client] * threads))


def compare(nodes: list[str], has_replicas: bool, rounds: int, cleanup: contextlib.ExitStack) -> None:
    directory = pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
    client, url = build_client(directory), start_receiver(directory, cleanup)
    deployments = [
        deploy(Contestant("holdfast", directory / str(number), cleanup), node, has_replicas, url)
        for number, node in enumerate(nodes)
    ]
    workloads = {
        "1 connection": functools.partial(append_from_c, client, 1),
        "64 connections": functools.partial(append_from_c, client, 64),
        "Python, 1 thread": functools.partial(append_from_python, 1, 1),
        "Python, 16 threads": functools.partial(append_from_python, 16, 1),
        "Python, batches of 256": functools.partial(append_from_python, 1, 256),
    }
    values(128)
    for deployment in deployments:
        deployment.measure(workloads["64 connections"])
    for name, append in workloads.items():
        results = [[deployment.measure(append) for deployment in deployments] for _ in range(rounds)]
        for number, node in enumerate(nodes):
            rate, entries = map(statistics.median, zip(*(result[number] for result in results), strict=True))
            ratio = statistics.median(result[number][0] / result[0][0] for result in results)
            line = f"{'replicas' if has_replicas else 'local':9}{name:23}{rate:9,.0f} writes/s"
            line += f"{entries:7.3f} log entries a write" if has_replicas else ""
            print(line + (f"  {ratio:.2f}  {node}" if len(nodes) > 1 else ""), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("nodes", nargs="+", type=os.path.abspath, help="release builds of holdfast-node")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--without-replicas", action="store_true", help="for a build without the trait Etcd")
    options = parser.parse_args()
    for has_replicas in [False] if options.without_replicas else [False, True]:
        with contextlib.ExitStack() as cleanup:
            compare(options.nodes, has_replicas, options.rounds, cleanup)


if __name__ == "__main__":
    main()
