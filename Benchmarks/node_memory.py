#!/usr/bin/env python3
"""Measures the peak memory of holdfast-node while clients fill each of its limits, and then all of them at once."""

import argparse
import base64
import contextlib
import json
import os
import pathlib
import re
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

ROUNDS = 2


def request(line: str, body: bytes = b"", fields: str = "") -> bytes:
    return f"{line} HTTP/1.1\r\nHost: 127.0.0.1\r\n{fields}Content-Length: {len(body)}\r\n\r\n".encode() + body


def appends(count: int, value_bytes: int) -> bytes:
    """The body of an append whose values cannot be compressed."""
    values = (base64.b64encode(os.urandom(value_bytes)).decode() for _ in range(count))
    return "\n".join(json.dumps({"key": "k", "valueBase64": value}) for value in values).encode()


def loads() -> dict[str, list[bytes]]:
    """For each kind of load, the request of each client."""
    largest, append = appends(3, 16 << 20), "POST /append?region=eu"
    packed = subprocess.run(["zstd", "-1"], input=b" " * (30 << 20) + largest, capture_output=True, check=True).stdout
    return {
        "readers of a 16 MiB value that stall": [request("GET /batches?region=eu")] * 100,
        "appends of three such values": [request(append, largest)] * 8,
        "the same, padded and compressed": [request(append, packed, "Content-Encoding: zstd\r\n")] * 4,
        "appends of 65,536 tiny writes": [request(append, appends(65_536, 1))] * 100,
        "appends of four million writes": [request(append, b'{"key":"","value":""}\n' * 4_000_000)] * 4,
        "settings with a string of 80 MiB": [request("POST /limits", b'{"entries":"%s"}' % (b"x" * (80 << 20)))] * 4,
        "headers of 79 KiB": [request("GET /lead?after=9", fields=f"Cookie: {'x' * (79 << 10)}\r\n")] * 500,
    }


class Node:
    """A node under a limit on its private memory, whose resident part a thread samples."""

    def __init__(self, command: list[str], cleanup: contextlib.ExitStack) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            self.port = int(listener.getsockname()[1])
        directory = cleanup.enter_context(tempfile.TemporaryDirectory())
        words = [*command, directory, "--listen", f"127.0.0.1:{self.port}", "--deployment", "us,eu"]
        if "--etcd" in command:
            words += ["--name", "r1", "--prefix", f"{directory}/"]
        self.process = cleanup.enter_context(subprocess.Popen(words, stderr=subprocess.DEVNULL))
        cleanup.callback(self.process.kill)
        self.peak_mebibytes = 0
        threading.Thread(target=self._sample, daemon=True).start()
        first = request("POST /append?region=eu", appends(1, 16 << 20))
        while self.send([first]) != {"200": 1}:
            time.sleep(0.1)

    def _sample(self) -> None:
        with contextlib.suppress(OSError, IndexError):
            while True:
                status = pathlib.Path(f"/proc/{self.process.pid}/status").read_text()
                self.peak_mebibytes = max(self.peak_mebibytes, int(re.findall(r"RssAnon:\s*(\d+)", status)[0]) >> 10)
                time.sleep(0.005)

    def send(self, requests: list[bytes]) -> Counter[str]:
        """Sends all requests at once, and counts their statuses; no client reads more, or leaves before the last."""
        with contextlib.ExitStack() as connections, ThreadPoolExecutor(len(requests)) as pool:

            def status(message: bytes) -> str:
                with contextlib.suppress(OSError):
                    connection = connections.enter_context(socket.create_connection(("127.0.0.1", self.port), 600))
                    connection.sendall(message)
                    return "waits" if b"/lead?" in message[:20] else connection.recv(12)[9:].decode() or "closed"
                return "closed"

            statuses = Counter(pool.map(status, requests))
        if self.process.poll() is not None:
            sys.exit(f"The node has ended with {self.process.returncode}, at {self.peak_mebibytes} MiB.")
        return statuses


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cap", type=int, default=4096, help="the node's limit on private memory in MiB (ulimit -d)")
    parser.add_argument("node", nargs=argparse.REMAINDER, help="the path of holdfast-node, and further options")
    options = parser.parse_args()
    each = loads()
    for name, requests in [*each.items(), ("all of these", [one for some in each.values() for one in some])]:
        with contextlib.ExitStack() as cleanup:
            node = Node(["prlimit", f"--data={options.cap << 20}", *options.node], cleanup)
            statuses = sum((node.send(requests) for _ in range(ROUNDS)), Counter[str]())
            print(f"{node.peak_mebibytes:5} MiB  {len(requests):3} clients: {name}  {dict(statuses)}", flush=True)


if __name__ == "__main__":
    main()
