#!/usr/bin/env python3
"""Runs nodes with the packaged configuration under a paced load, and fails unless memory and open files stay level.

There is a scrape every second, of each replica in turn. The file changes every minute; every fifth version is invalid.
"""

import argparse
import contextlib
import os
import pathlib
import re
import statistics
import sys
import tempfile
import time

from harness import DEPLOYMENT, ROOT, Node, Receiver, start_etcd, until, writes

WRITES_PER_REQUEST = 5
# How far the last quarter of the run may be above the second. The first is for warming up.
GROWTH_MAX = {"KiB": 1024, "files": 3}


def usage(node: Node) -> dict[str, int]:
    """The node's anonymous memory, which excludes the mapped store, and its open files."""
    process = pathlib.Path(f"/proc/{node.process.pid}")
    (memory,) = re.findall(r"RssAnon:\s*(\d+)", (process / "status").read_text())
    return {"KiB": int(memory), "files": len(os.listdir(process / "fd"))}


def configure(path: pathlib.Path, receiver: Receiver, minute: int) -> None:
    table = f'[regions.eu]\nurl = "{receiver.url}"\nheaders = {{ Authorization = "Bearer {minute}" }}\n'
    mistake = "[${REGION}]\n" if minute % 5 == 4 else ""
    path.write_text((ROOT / "Packaging/regions.toml").read_text() + table + mistake)


def is_level(name: str, samples: list[dict[str, int]]) -> bool:
    quarter, results = len(samples) // 4, []
    for unit, most in GROWTH_MAX.items():
        medians = [statistics.median_low(s[unit] for s in samples[n * quarter : (n + 1) * quarter]) for n in range(4)]
        results.append(medians[3] - medians[1] <= most)
        print(f"{name}: median {unit} in each quarter {medians}: {'level' if results[-1] else 'GROWING'}")
    return all(results)


def run(stack: contextlib.ExitStack, replicas: int, minutes: int, rate: int) -> bool:
    directory = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-endurance-")))
    receiver, path = Receiver(), directory / "regions.toml"
    configure(path, receiver, 0)
    options: list[object] = ["--config", path]
    if replicas:
        etcd, address = start_etcd(directory / "etcd")
        stack.callback(stack.enter_context(etcd).kill)
        options += ["--etcd", address]
    nodes = []
    for number in range(1, max(1, replicas) + 1):
        nodes.append(Node(directory / f"n{number}", "--name", f"n{number}", *options))
        stack.callback(nodes[-1].stop)
    nodes[0].post("/configure", DEPLOYMENT)
    samples: dict[Node, list[dict[str, int]]] = {node: [] for node in nodes}
    start, sent = time.monotonic(), 0
    for second in range(1, 60 * minutes + 1):
        for _ in range(rate):
            body = writes(range(sent + 1, sent + 1 + WRITES_PER_REQUEST), value="v" * 200)
            node = nodes[second % len(nodes)]
            until(lambda node=node, body=body: node.ask("POST", "/append?region=eu", body).status == 200)
            sent += WRITES_PER_REQUEST
        nodes[second % len(nodes)].get("/metrics")
        for node in nodes:
            samples[node].append(usage(node))
        if second % 60 == 0:
            configure(path, receiver, second // 60)
            print(f"minute {second // 60}:", *(samples[node][-1] for node in nodes), flush=True)
        time.sleep(max(0, start + second - time.monotonic()))
    until(lambda: nodes[0].queue("eu")["entries"] == 0)
    keys, tokens = (set(column) for column in zip(*receiver.received, strict=True))
    print(f"{len(keys)} of {sent} writes arrived, with {len(tokens)} versions of the file.")
    results = [is_level(node.directory.name, samples[node]) for node in nodes]
    return all(results) and len(keys) == sent


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--replicas", type=int, default=0, help="the number of replicas; 0 for a local node")
    parser.add_argument("--minutes", type=int, default=60)
    parser.add_argument("--rate", type=int, default=1, help=f"requests of {WRITES_PER_REQUEST} writes per second")
    arguments = parser.parse_args()
    with contextlib.ExitStack() as stack:
        has_passed = run(stack, arguments.replicas, arguments.minutes, arguments.rate)
    print("PASSED" if has_passed else "FAILED")
    sys.exit(not has_passed)


if __name__ == "__main__":
    main()
