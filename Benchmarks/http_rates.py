#!/usr/bin/env python3
"""Measures durable appends over TCP.

A local node, three replicas on three etcd members, Redis and NATS JetStream take turns of two seconds, with 1 and with
64 clients. Redis runs with 'appendfsync always'. NATS runs with 'sync_interval: always', which needs version 2.10, and
with its default; NATS_SERVER names its program. The files are below TMPDIR. A ratio is the median of the ratios of all
rounds."""

import argparse
import contextlib
import json
import os
import pathlib
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

CLIENTS = (1, 64)
PROTOCOLS = {
    "local": "holdfast",
    "replicas": "holdfast",
    "redis-sync": "redis",
    "nats-sync": "nats",
    "nats-default": "nats",
}


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def once_running(request: Callable[[], object]) -> None:
    """Repeats a request until the server has started."""
    for _ in range(300):
        with contextlib.suppress(OSError):
            request()
            return
        time.sleep(0.1)
    request()


def ask_node(port: int, path: str, body: bytes | None = None) -> Any:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://127.0.0.1:{port}{path}", body) as response:
        return json.load(response)


def ask_nats(port: int, subject: str, body: str = "") -> Any:
    with socket.create_connection(("127.0.0.1", port), timeout=5) as connection, connection.makefile("rb") as lines:
        request = f'CONNECT {{"verbose":false}}\r\nSUB reply 1\r\nPUB {subject} reply {len(body)}\r\n{body}\r\n'
        connection.sendall(request.encode())
        header = next(line for line in lines if line.startswith(b"MSG"))
        return json.loads(lines.read(int(header.split()[-1])))


def redis_length(port: int) -> int:
    with socket.create_connection(("127.0.0.1", port), timeout=5) as connection, connection.makefile("rb") as lines:
        connection.sendall(b"XLEN eu\r\n")
        return int(lines.readline().removeprefix(b":"))


@dataclass
class Contestant:
    protocol: str
    directory: pathlib.Path
    cleanup: contextlib.ExitStack
    port: int = field(default_factory=free_port)
    acknowledged: int = 0

    def start(self, *command: object) -> None:
        self.directory.mkdir(exist_ok=True)
        with open(self.directory / "log", "ab") as log:
            process = subprocess.Popen([str(word) for word in command], cwd=self.directory, stdout=log, stderr=log)
        self.cleanup.callback(process.wait)
        self.cleanup.callback(process.send_signal, signal.SIGKILL)

    def configure(self) -> None:
        if self.protocol == "nats":
            stream = '{"name":"eu","subjects":["eu"],"storage":"file"}'
            once_running(lambda: ask_nats(self.port, "$JS.API.STREAM.CREATE.eu", stream))
        elif self.protocol == "redis":
            once_running(lambda: redis_length(self.port))
        else:
            once_running(lambda: ask_node(self.port, "/configure", b'{"local":"us","regions":["us","eu"]}'))

    def rate(self, client: pathlib.Path, clients: int) -> float:
        count, seconds = subprocess.check_output([client, self.protocol, str(self.port), str(clients), "2"]).split()
        self.acknowledged += int(count)
        return int(count) / float(seconds)

    def stored(self) -> int:
        if self.protocol == "nats":
            return int(ask_nats(self.port, "$JS.API.STREAM.INFO.eu")["state"]["messages"])
        if self.protocol == "redis":
            return redis_length(self.port)
        return sum(region["entries"] for region in ask_node(self.port, "/state")["regions"])


def start_replicas(replicas: Contestant, node: str, *options: str) -> int:
    """Returns the port of a member of etcd."""
    clients, peers = ([f"http://127.0.0.1:{free_port()}" for _ in range(3)] for _ in range(2))
    members = ",".join(f"e{number}={peer}" for number, peer in enumerate(peers))
    for number, (client, peer) in enumerate(zip(clients, peers, strict=True)):
        urls = [f"--listen-client-urls={client}", f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}"]
        urls += [f"--initial-advertise-peer-urls={peer}", f"--initial-cluster={members}"]
        replicas.start("etcd", f"--name=e{number}", "--snapshot-count=10000", *urls)
    for name, port in zip(["r1", "r2", "r3"], [replicas.port, free_port(), free_port()], strict=True):
        arguments = ["--name", name, "--listen", f"127.0.0.1:{port}", "--etcd", ",".join(clients), *options]
        replicas.start(node, name, *arguments)
    return int(clients[0].rpartition(":")[2])


def start_nats(nats: Contestant, setting: str) -> None:
    nats.directory.mkdir()
    (nats.directory / "nats.conf").write_text(
        f"listen: 127.0.0.1:{nats.port}\njetstream {{ store_dir: data\n{setting} }}"
    )
    nats.start(os.environ.get("NATS_SERVER", "nats-server"), "-c", "nats.conf")


def start(name: str, contestant: Contestant, node: str) -> None:
    if name == "local":
        contestant.start(node, "data", "--listen", f"127.0.0.1:{contestant.port}")
    elif name == "replicas":
        start_replicas(contestant, node)
    elif name == "redis-sync":
        durability = ["--appendonly", "yes", "--appendfsync", "always"]
        # A snapshot or a rewrite of the log would run during another server's turn.
        quiet = ["--save", "", "--auto-aof-rewrite-percentage", "0"]
        contestant.start("redis-server", "--bind", "127.0.0.1", "--port", contestant.port, *durability, *quiet)
    else:
        start_nats(contestant, "sync_interval: always" if name == "nats-sync" else "")


def build_client(directory: pathlib.Path) -> pathlib.Path:
    client = directory / "client"
    subprocess.run(["cc", "-O2", "-o", client, pathlib.Path(__file__).with_name("tcp_client.c")], check=True)
    return client


def measure(
    node: str, names: list[str], rounds: int, cleanup: contextlib.ExitStack
) -> list[dict[tuple[str, int], float]]:
    directory = pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
    client = build_client(directory)
    contestants = {name: Contestant(PROTOCOLS[name], directory / name, cleanup) for name in names}
    for name, contestant in contestants.items():
        start(name, contestant, node)
        contestant.configure()
    results = [
        {(name, clients): each.rate(client, clients) for clients in CLIENTS for name, each in contestants.items()}
        for _ in range(rounds + 1)
    ]
    for name, contestant in contestants.items():
        if (stored := contestant.stored()) != contestant.acknowledged:
            sys.exit(f"{name} has acknowledged {contestant.acknowledged} appends, but stores {stored}.")
    # The first round warms up the servers.
    return results[1:]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("node", help="the path of holdfast-node")
    parser.add_argument("rounds", type=int, nargs="?", default=5)
    parser.add_argument("--without", action="append", default=[], choices=list(PROTOCOLS)[1:], help="omit a server")
    options = parser.parse_args()
    names = [name for name in PROTOCOLS if name not in options.without]
    with contextlib.ExitStack() as cleanup:
        results = measure(os.path.abspath(options.node), names, options.rounds, cleanup)
    for name, clients in results[0]:
        rate = statistics.median(result[name, clients] for result in results)
        ratio = statistics.median(result["local", clients] / result[name, clients] for result in results)
        print(f"{name:12} {clients:2} clients {rate:8,.0f} appends/s; local / {name}: {ratio:.2f}")


if __name__ == "__main__":
    main()
