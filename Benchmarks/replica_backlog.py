#!/usr/bin/env python3
"""Measures what a large backlog costs three replicas and one etcd member, all with their default options.

It queues random values for a region that receives nothing, and then acknowledges them. It needs etcd and pgrep. The
files are below TMPDIR."""

import argparse
import base64
import contextlib
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import time

from http_rates import Contestant, ask_node, free_port

VALUE_BYTES = 16 << 10
VALUES_PER_REQUEST = 32
# A replica compacts its store after ten checks, which are a second apart.
SECONDS_TO_SHRINK = 30


def start_cluster(node: str, cluster: Contestant) -> None:
    client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    urls = [f"--listen-client-urls={client}", f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}"]
    cluster.start("etcd", "--name=e", *urls, f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=e={peer}")
    for name, port in zip(["r1", "r2", "r3"], [cluster.port, free_port(), free_port()], strict=True):
        cluster.start(node, name, "--name", name, "--listen", f"127.0.0.1:{port}", "--etcd", client)
    cluster.configure()


def random_writes() -> bytes:
    values = (base64.b64encode(os.urandom(VALUE_BYTES)).decode() for _ in range(VALUES_PER_REQUEST))
    return json.dumps([{"key": "key", "valueBase64": value} for value in values]).encode()


def snapshot_mebibytes(cluster: Contestant) -> int:
    """Returns the total size of the snapshots that have been published so far."""
    log = (cluster.directory / "log").read_text()
    return sum(map(int, re.findall(r"holdfast\.bytes=(\d+).*A snapshot was published", log))) >> 20


def etcd_peak_mebibytes(cluster: Contestant) -> int:
    """Returns the peak of etcd's resident memory, which includes the mapped pages of its database."""
    process = subprocess.check_output(["pgrep", "--parent", str(os.getpid()), "--exact", "etcd"], text=True).strip()
    return int(re.findall(r"VmHWM:\s*(\d+)", pathlib.Path(f"/proc/{process}/status").read_text())[0]) >> 10


def disk_mebibytes(path: pathlib.Path) -> int:
    return int(subprocess.check_output(["du", "--summarize", "--block-size=1M", path]).split()[0])


def measure(cluster: Contestant, requests: int) -> None:
    for _ in range(requests):
        ask_node(cluster.port, "/append?region=eu", random_writes())
    writes = requests * VALUES_PER_REQUEST
    if (stored := cluster.stored()) != writes:
        sys.exit(f"The replicas have acknowledged {writes} writes, but store {stored}.")
    while_growing = snapshot_mebibytes(cluster)
    print(f"snapshots while the backlog grew: {while_growing} MiB", flush=True)
    for position in range(VALUES_PER_REQUEST, writes + 1, VALUES_PER_REQUEST):
        ask_node(cluster.port, f"/acknowledge?region=eu&through={position}", b"")
    time.sleep(SECONDS_TO_SHRINK)
    print(f"snapshots while it drained: {snapshot_mebibytes(cluster) - while_growing} MiB")
    # etcd never shrinks this file, so its size is the peak.
    print(f"etcd's database: {disk_mebibytes(cluster.directory / 'e.etcd/member/snap/db')} MiB")
    print(f"etcd's peak memory: {etcd_peak_mebibytes(cluster)} MiB")
    largest = max(disk_mebibytes(cluster.directory / name) for name in ["r1", "r2", "r3"])
    print(f"the largest replica's directory, {SECONDS_TO_SHRINK} s after the last acknowledgement: {largest} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("node", type=os.path.abspath, help="a release build of holdfast-node with the trait Etcd")
    parser.add_argument("megabytes", type=int, help="the size of the backlog")
    options = parser.parse_args()
    with contextlib.ExitStack() as cleanup:
        directory = pathlib.Path(cleanup.enter_context(tempfile.TemporaryDirectory()))
        cluster = Contestant("holdfast", directory, cleanup)
        start_cluster(options.node, cluster)
        measure(cluster, options.megabytes * 10**6 // (VALUE_BYTES * VALUES_PER_REQUEST))


if __name__ == "__main__":
    main()
