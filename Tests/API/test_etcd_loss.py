"""The runbook's procedures for an etcd that has lost data, and for a wrong report of that."""

import json
import re
import shutil
import signal

from harness import DEPLOYMENT, Node, ProgramTest, node_command, tool, until, writes


class LossTest(ProgramTest):
    def setUp(self) -> None:
        """Leaves two stopped replicas; only the one that is ahead has the second write."""
        super().setUp()
        self.behind, self.ahead = (self.replica("--shutdown-delay", 0, name=name) for name in ["behind", "ahead"])
        self.behind.post("/configure", DEPLOYMENT)
        self.behind.post("/append?region=eu", writes([1]))
        self.behind.stop(signal.SIGTERM)
        self.etcdctl("snapshot", "save", self.directory / "snapshot")
        self.ahead.post("/append?region=eu", writes([2]))
        self.ahead.stop(signal.SIGTERM)

    def replace_etcd(self, token: str | None) -> None:
        """Restores the snapshot with a cluster token, or leaves etcd empty without one."""
        (peer,) = json.loads(self.etcdctl("member", "list", "-w", "json"))["members"][0]["peerURLs"]
        with self.etcd_outage():
            shutil.rmtree(self.directory / "etcd")
            if token:
                options = [f"--initial-cluster=default={peer}", f"--initial-advertise-peer-urls={peer}"]
                options += [f"--initial-cluster-token={token}", f"--data-dir={self.directory}/etcd"]
                self.etcdctl("snapshot", "restore", self.directory / "snapshot", *options)

    def refusal(self, node: Node) -> str:
        """Starts a replica that must exit, and returns what it has logged."""
        before = len(node.log)
        node.launch()
        self.assertEqual(node.process.wait(60), 1)
        return node.log[before:]

    def reporters(self) -> list[str]:
        reports = map(
            json.loads, self.etcdctl("get", "holdfast/member/", "--prefix", "--print-value-only").splitlines()
        )
        return [report["member"] for report in reports if report["health"].get("hasLostCommands")]

    def check_writes(self, node: Node) -> None:
        self.assertEqual([line["key"] for line in node.get("/batches?region=eu").lines], ["k1", "k2"])

    def test_the_errors_name_the_source_of_a_restore_if_etcd_has_another_identity(self) -> None:
        def applied_index(node: Node) -> int:
            return int(re.findall(r"has applied index (\d+) of its own log", self.refusal(node))[0])

        for token in "new", None:
            self.replace_etcd(token)
            self.assertGreater(applied_index(self.ahead), applied_index(self.behind))
            self.assertEqual(self.reporters(), [])
        options = ["--to", self.directory / "r1", "--etcd", self.etcd, "--prefix", "new/", "--epoch", 1]
        self.assertEqual(node_command("restore", self.ahead.directory, *options).returncode, 0)
        self.check_writes(self.replica("--prefix", "new/"))

    def test_a_real_loss_is_reported_again_after_its_report_was_deleted(self) -> None:
        self.replace_etcd("etcd-cluster")
        for _ in range(2):
            self.assertNotIn("A replica has reported", self.refusal(self.ahead))
            self.assertIn("A replica has reported", self.refusal(self.behind))
            self.assertEqual(self.reporters(), ["ahead"])
            self.etcdctl("del", "holdfast/member/ahead")

    def test_a_loss_stops_an_empty_replica_too_and_is_found_at_the_start_after_the_log_has_grown(self) -> None:
        self.replace_etcd("etcd-cluster")
        self.assertIn("logWentBack", self.refusal(self.ahead))
        shutil.rmtree(self.behind.directory)
        self.assertIn("'ahead'", self.refusal(self.behind))
        self.etcdctl("del", "holdfast/member/ahead")
        self.behind.start()
        self.assertEqual(self.behind.queue("eu")["entries"], 1)
        for number in range(101, 141):
            self.behind.post("/append?region=eu", writes([number]))
        self.assertRegex(self.refusal(self.ahead), "logConflict|has none there")
        self.assertEqual(self.behind.process.wait(60), 1)

    def test_an_idle_replica_finds_a_loss_although_the_log_has_grown_past_it(self) -> None:
        # With another leader, the replica proposes nothing, so it reads no new entry before the loss.
        self.etcdctl("put", "holdfast/leader", "other")
        self.ahead.start()
        self.check_writes(self.ahead)
        until(lambda: self.ahead.ask("GET", "/ready").status == 200)
        revision = json.loads(self.etcdctl("get", "holdfast/head", "-w", "json"))["header"]["revision"]
        self.ahead.process.send_signal(signal.SIGSTOP)
        self.replace_etcd("etcd-cluster")
        while json.loads(self.etcdctl("put", "other", "v", "-w", "json"))["header"]["revision"] < revision:
            pass
        self.behind.start()
        self.behind.post("/append?region=eu", writes([3]))
        self.ahead.process.send_signal(signal.SIGCONT)
        self.assertEqual([node.process.wait(60) for node in (self.ahead, self.behind)], [1, 1])
        self.assertEqual(self.reporters(), ["ahead"])

    def test_a_wrong_report_can_be_cleared(self) -> None:
        report = json.loads(self.etcdctl("get", "holdfast/member/ahead", "--print-value-only"))
        report["health"]["hasLostCommands"] = True
        self.etcdctl("put", "holdfast/member/ahead", json.dumps(report))
        for node in self.ahead, self.behind:
            self.assertIn("A replica has reported", self.refusal(node))
        self.assertEqual(tool("backup", self.ahead.directory, "--to", self.directory / "backup").returncode, 0)
        self.etcdctl("del", "holdfast/member/ahead")
        for node in self.ahead, self.behind:
            node.start()
            self.check_writes(node)
