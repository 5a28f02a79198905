"""Months in minutes: with all periods shortened, nothing in a cluster grows with time alone."""

import base64
import concurrent.futures
import os
import signal
import time
from collections.abc import Callable
from typing import Any
from unittest import mock

from endurance import usage
from harness import THOROUGH_ALONE, Node, ProgramTest, ask, selected, start_etcd, until
from test_replica_disks import append, used_bytes

# A maintenance round takes 20 ms instead of a second, and the log's limits are a thousandth of the defaults.
OPTIONS = ["--maintenance=20", "--snapshot-every=64KiB", "--retain-bytes=256KiB", "--retain-entries=4"]
# A sample is taken once etcd has this many more revisions, and a second has passed, which is 50 rounds.
REVISIONS_PER_SAMPLE = 15
SAMPLES = 120 if THOROUGH_ALONE else 12
# etcd keeps at most 120 rounds of history, and a log of little more than --snapshot-every.
LEVEL_MAX = {"etcd's bytes in use": 1_200_000, "samples in etcd's history": 6, "bytes of the log": 180_000}
# By how much the other measures may be higher in the last third of the run than in the middle one.
GROWTH_MAX = {"bytes of a directory": 1 << 20, "KiB of memory": 4096, "open files": 10}


def key(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Cluster:
    def __init__(self, test: ProgramTest, name: str) -> None:
        directory = test.directory / name
        directory.mkdir()
        etcd, self.etcd = start_etcd(directory / "etcd")
        test.addCleanup(etcd.wait)
        test.addCleanup(etcd.kill)
        self.nodes = [
            test.local("--name", member, "--etcd", self.etcd, "--shutdown-delay=0", *OPTIONS, name=f"{name}/{member}")
            for member in ("r1", "r2", "r3")
        ]
        # The failure detector adds an entry to the log in each eighth of this time.
        self.nodes[0].post("/configure", {"local": "us", "regions": ["us", "eu"], "suspectAfterMs": 4000})
        # The revisions of the samples that etcd has not compacted yet.
        self._revisions: list[int] = []

    def call(self, method: str, **request: object) -> Any:
        return ask(f"http://{self.etcd}", "POST", f"/v3/{method}", request).json

    @property
    def status(self) -> dict[str, int]:
        status = self.call("maintenance/status")
        return {"revision": int(status["header"]["revision"]), "bytes": int(status["dbSizeInUse"])}

    def measure(self) -> dict[str, int]:
        status, processes = self.status, [usage(node) for node in self.nodes]
        self._revisions = [
            revision
            for revision in [*self._revisions, status["revision"]]
            if "compacted" not in self.call("kv/range", key=key("k"), revision=revision).get("error", "")
        ]
        entries = self.call("kv/range", key=key("holdfast/log/"), range_end=key("holdfast/log0")).get("kvs", [])
        return {
            "etcd's bytes in use": status["bytes"],
            "samples in etcd's history": len(self._revisions),
            "bytes of the log": sum(len(entry["value"]) * 3 // 4 for entry in entries),
            "bytes of a directory": max(map(used_bytes, self.nodes)),
            "KiB of memory": max(process["KiB"] for process in processes),
            "open files": max(process["files"] for process in processes),
        }

    def run(self, step: Callable[["Cluster", int], None]) -> list[dict[str, int]]:
        samples = []
        for number in range(SAMPLES):
            end, due = self.status["revision"] + REVISIONS_PER_SAMPLE, time.monotonic() + 1
            step(self, number)
            until(lambda end=end, due=due: time.monotonic() >= due and self.status["revision"] >= end, pause=0.2)
            samples.append(self.measure())
        return samples


def deliver_one(node: Node) -> None:
    position = append(node, "k", 20_000).json[0]["first"]
    node.post(f"/acknowledge?region=eu&through={position}")


def idle(cluster: Cluster, number: int) -> None:
    pass


def written(cluster: Cluster, number: int) -> None:
    deliver_one(cluster.nodes[number % 3])


def restarted(cluster: Cluster, number: int) -> None:
    """No process lives long enough to see the log grow by --snapshot-every."""
    node = cluster.nodes[number % 3]
    deliver_one(node)
    node.stop(signal.SIGTERM)
    node.start()
    until(lambda: node.ask("GET", "/ready").status == 200)


class MonthsTest(ProgramTest):
    def test_an_idle_a_slowly_written_or_a_restarted_cluster_reaches_a_level(self) -> None:
        steps = selected([idle, written, restarted], THOROUGH_ALONE)
        with mock.patch.dict(os.environ, ETCD_UNSAFE_NO_FSYNC="true"):
            clusters = [Cluster(self, step.__name__) for step in steps]
        with concurrent.futures.ThreadPoolExecutor(len(steps)) as pool:
            runs = list(pool.map(Cluster.run, clusters, steps))
        for step, samples in zip(steps, runs, strict=True):
            for what in samples[0]:
                third = SAMPLES // 3
                levels = [max(sample[what] for sample in samples[n * third :][:third]) for n in range(3)]
                print(f"{step.__name__}: the maximum of {what} in each third: {levels}")
                with self.subTest(cluster=step.__name__, measure=what):
                    self.assertLessEqual(levels[2], LEVEL_MAX.get(what) or levels[1] + GROWTH_MAX[what], levels)
