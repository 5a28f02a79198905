"""Replicas whose disks are full or damaged, and the space that a backlog leaves behind."""

import base64
import contextlib
import itertools
import os
import pathlib
import random
import subprocess

from harness import DEPLOYMENT, Node, ProgramTest, Response, fill_disk, free_port, until

DICE = random.Random(53)


def append(node: Node, key: str, size: int = 300_000) -> Response:
    return node.ask(
        "POST", "/append?region=eu", {"key": key, "valueBase64": base64.b64encode(DICE.randbytes(size)).decode()}
    )


def is_ready(node: Node) -> bool:
    return node.ask("GET", "/ready").status == 200


def files(node: Node) -> pathlib.Path:
    """The node's directory, also if only its own mount namespace has it."""
    return pathlib.Path(f"/proc/{node.process.pid}/root{node.directory}")


def used_bytes(node: Node) -> int:
    total = 0
    for directory, _, names in os.walk(files(node)):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.stat(f"{directory}/{name}").st_blocks * 512
    return total


def fill(node: Node, leaving: int = 0) -> pathlib.Path:
    return fill_disk(files(node) / "filler", leaving)


class ReplicaDiskTest(ProgramTest):
    def test_equal_disks_fill_up_and_drain_without_a_restart(self) -> None:
        receiver = self.receiver()
        receiver.status = 503
        region = ["--region", f"eu={receiver.url}"]
        soon = ["env", "HOLDFAST_COMPACTION=100"]
        nodes = [
            self.replica(*region, name=name, wrapper=[*soon, *self.small_disk(name)]) for name in ["r1", "r2", "r3"]
        ]
        nodes[0].post("/configure", DEPLOYMENT)
        acknowledged = []
        for number in itertools.count():
            response = append(nodes[number % 3], f"k{number}")
            if response.status != 200 and "The disk of replica" in nodes[0].problems():
                break
            self.assertIn(response.status, [200, 507], response.text)
            acknowledged += [f"k{number}"] * (response.status == 200)
        self.assertEqual(response.status, 507, response.text)
        self.assertGreater(len(acknowledged), 20)
        self.assertIn('holdfast_replica_disk_reserve_ratio{member="r3"} 0.', nodes[0].get("/metrics").text)
        full = [used_bytes(node) for node in nodes]

        receiver.status = 200
        until(lambda: nodes[0].queue("eu")["entries"] == 0)
        self.assertEqual(list(dict.fromkeys(key for key, _ in receiver.received)), acknowledged)
        for node, before in zip(nodes, full, strict=True):
            # Each read must succeed while the store is replaced by its compacted copy.
            until(lambda node=node, before=before: node.queue("eu") and used_bytes(node) < before / 2)
            until(lambda node=node: append(node, node.url).status == 200)
        until(lambda: {node.url for node in nodes} <= {key for key, _ in receiver.received})
        self.assertEqual([node.process.poll() for node in nodes], [None] * 3)

    def test_a_replica_whose_disk_fills_unannounced_waits_and_denies_nothing(self) -> None:
        first = self.replica()
        first.post("/configure", DEPLOYMENT)
        # Its only report is from the time when the disk was empty.
        node = self.replica(name="r2", maintenance=3_600_000, wrapper=self.small_disk("r2"))
        until(lambda: is_ready(node) and len(first.get("/status").json["replicas"]) == 2)
        filler = fill(node)
        self.assertEqual(append(node, "unknown", 3_000_000).json["error"]["code"], "outcomeUnknown")
        self.assertEqual(append(node, "refused").status, 507)
        self.assertEqual(node.ask("GET", "/ready").json["reason"], "full")
        self.assertIn("The disk is full", node.log)
        self.assertEqual(append(first, "later").status, 200)
        filler.unlink()
        until(lambda: is_ready(node))
        self.assertEqual([line["key"] for line in node.get("/batches?region=eu&from=2").lines], ["later"])
        self.assertEqual(node.queue("eu")["entries"], 2)
        digest = first.post("/check-digest").json
        self.assertEqual(node.get(f"/digest?index={digest['index']}").json["digest"], digest["digest"])

    def test_a_snapshot_that_does_not_fit_is_named_and_the_leader_stays(self) -> None:
        node = self.replica(wrapper=self.small_disk("r1"))
        node.post("/configure", DEPLOYMENT)
        node.post("/append?region=eu", {"key": "k", "value": "v"})
        self.assertEqual(append(node, "large", 2_500_000).status, 200)
        self.assertEqual(node.problems().count("disk"), 0)
        fill(node, leaving=3_000_000)
        until(lambda: "The disk of replica r1" in node.problems())
        self.assertEqual(node.ask("POST", "/snapshot").status, 507)
        # This is the report of a replica that asks for a snapshot.
        report = '{"at":0,"digest":"","digestIndex":0,"member":"r2","missingSnapshot":0,"syncedIndex":0}'
        subprocess.run(
            ["etcdctl", "--endpoints", self.etcd, "put", "holdfast/member/r2", report], check=True, capture_output=True
        )
        until(lambda: "A snapshot cannot be published" in node.log)
        node.post("/acknowledge?region=eu&through=2")
        self.assertIn("A copy of the store needs", node.log)
        self.assertNotIn("does not lead any more", node.log)

    def test_a_local_node_reports_a_disk_that_is_almost_full(self) -> None:
        node = self.local(wrapper=self.small_disk("local"))
        node.post("/configure", DEPLOYMENT)
        self.assertNotIn("disk", node.problems())
        fill(node, leaving=1 << 20)
        self.assertRegex(node.problems(), r"local .* 1\.0 MiB of 32\.0 MiB")
        self.assertIn("holdfast_disk_free_bytes 1048576\n", node.get("/metrics").text)

    def test_the_snapshots_of_a_drained_backlog_are_deleted(self) -> None:
        first = self.replica()
        first.post("/configure", DEPLOYMENT)
        second = self.replica(name="r2")
        for number, node in enumerate([first, second] * 2):
            self.assertEqual(append(node, f"k{number}", 3_000_000).status, 200)
            node.post("/snapshot")
        first.post("/acknowledge?region=eu&through=4")

        def snapshot_bytes() -> int:
            with contextlib.suppress(FileNotFoundError):
                return sum(file.stat().st_size for file in self.directory.glob("r?/snapshots/*"))
            return 1 << 30

        until(lambda: snapshot_bytes() < 1 << 20)
        third = self.replica(name="r3")
        self.assertEqual(third.queue("eu")["head"], 5)

    def test_a_failed_download_is_named_and_is_no_outage_of_the_log(self) -> None:
        address = f"127.0.0.1:{free_port()}"
        first = self.replica("--advertise", address, "--snapshot-every=100KiB", "--retain-entries=0")
        first.post("/configure", DEPLOYMENT)
        append(first, "k")
        trimmed = ["etcdctl", "--endpoints", self.etcd, "get", "holdfast/trimmed"]
        until(lambda: subprocess.run(trimmed, check=True, capture_output=True).stdout)
        node = self.replica(name="r2")
        until(lambda: f"could not be fetched from 'http://{address}" in first.problems())
        until(lambda: "Connection refused" in node.ask("GET", "/ready").json["message"])
        self.assertNotIn("The log cannot be reached", node.log)

    def test_a_truncated_store_is_set_aside_and_rebuilt(self) -> None:
        self.replica().post("/configure", DEPLOYMENT)
        node = self.replica(name="r2")
        node.post("/append?region=eu", {"key": "k", "value": "v"})
        until(
            lambda: node.get("/status").json["replicas"][-1]["syncedIndex"] >= node.get("/status").json["appliedIndex"]
        )
        node.stop()
        os.truncate(node.directory / "replica/store-1/data.mdb", 20_000)
        node.start()
        self.assertEqual([line["key"] for line in node.get("/batches?region=eu").lines], ["k"])
        self.assertEqual((node.directory / "replica/set-aside-1/data.mdb").stat().st_size, 20_000)
