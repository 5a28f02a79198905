"""Every kind of problem that the status can show also reaches a metric and 'holdfast doctor'."""

import json
import os
import pathlib
import re
import shutil
import signal
import subprocess
from unittest import mock

from empty_database import EmptyDatabase
from harness import DEPLOYMENT, ROOT, Node, Sickness, ask, free_port, make_certificate, probe, tool, until, writes
from test_replica_disks import append, fill
from test_restore import RestoringTest

# The problems that doctor finds in the stored state, and describes in its own words.
OWN_WORDS = {
    "awaitsPrimary": "newest data",
    "awaitsReadmission": "readmitted",
    "backlog": "gets no lease",
    "database": "database",
    "deadLetters": "dead letter",
    "nearLimit": "of at most",
    "needsResync": "are missing",
    "paused": "is paused",
    "primaryBlocked": "unable to confirm writes for 1",
    "rowsDiffer": "table 't' (id > 1)",
    "silent": "and failed",
}


def counted(node: Node) -> dict[str, float]:
    return {name.split('"')[1]: value for name, value in node.metrics().items() if name.startswith("holdfast_problems")}


def shown(node: Node) -> set[str]:
    return {row["kind"] for row in node.get("/overview").json["problems"]}


class ProblemTest(RestoringTest):
    def reported(self, node: Node, kinds: str, exit_code: int | None = 0) -> None:
        until(lambda: set(kinds.split()) <= shown(node), pause=0.1)
        metrics, doctor = counted(node), tool("doctor", node.url, "--format", "jsonl", HOLDFAST_TOKEN=node.token)
        rows = [row for row in map(json.loads, doctor.stdout.splitlines()) if row["verdict"] != "ok"]
        for kind in kinds.split():
            self.assertGreater(metrics[kind], 0, kind)
            found = [row for row in rows if row["check"] == kind or OWN_WORDS.get(kind, "\0") in row["message"]]
            self.assertTrue(found, f"{kind}: {doctor}")
        if exit_code is not None:
            self.assertEqual(doctor.returncode, exit_code, doctor)

    def test_every_kind_has_a_test_here_and_a_row_in_the_runbook(self) -> None:
        node = self.local()
        node.post("/configure", DEPLOYMENT)
        tested = " ".join(re.findall(r'self\.reported\(\w+, "([\w ]+)"', pathlib.Path(__file__).read_text())).split()
        # A node that is starting has no status yet; the test of an outage checks it.
        self.assertEqual(counted(node), dict.fromkeys([*tested, "starting"], 0))
        runbook = (ROOT / "Documentation/Runbook.md").read_text()
        self.assertEqual([kind for kind in tested if f"`{kind}`" not in runbook], [])

    def test_regions(self) -> None:
        receiver = self.receiver()
        receiver.status = 503
        node = self.local("--region", f"eu={receiver.url}")
        self.reported(node, "noDeployment", 1)
        node.post("/configure", DEPLOYMENT)
        node.post("/fail?region=us")
        self.reported(node, "silent")
        node.post("/heartbeat?region=us")
        node.post("/limits?region=ap", {"entries": 5, "overflow": "dropOldest"})
        for number in range(1, 7):
            node.post("/append?region=eu&region=ap", writes([number]))
        node.park("ap", 1)
        node.post("/pause?region=us")
        self.reported(node, "awaitsReadmission paused noAddress sendsFail nearLimit deadLetters needsResync")
        steps = re.findall(rf"holdfast region (\S+) '{node.url}' --region ap\)", node.get("/overview").text)
        self.assertEqual(steps, ["pause", "clear-resync", "resume"])

    def test_a_total_limit_that_rejects_appends_while_it_is_two_thirds_full(self) -> None:
        node = self.local("--deployment", "us,eu,ap")
        node.post("/limits", {"entries": 30})
        node.post("/pause?region=eu")
        node.post("/append?region=eu", writes(range(1, 21)))
        self.assertEqual(node.ask("POST", "/append?region=eu", writes([21])).status, 507)
        self.reported(node, "totalLimit")
        self.assertEqual(node.metrics()["holdfast_total_limit_ratio"], 1)
        self.assertIn("totalLimit", tool("doctor", node.directory).stdout)
        self.assertIn("at the limit of all queues", node.ask("POST", "/control", "health").text)

    def test_a_concern_that_only_the_health_of_the_store_knows(self) -> None:
        node = self.local("--deployment", "us,eu")
        for number in range(16):
            names = [f"r{number}-{index}" for index in range(50)]
            node.post("/configure", {"add": names})
            node.post("/configure", {"remove": names})
        self.reported(node, "store")

    def test_dead_letters_that_exceed_a_limit(self) -> None:
        node = self.local("--deployment", "us,eu")
        node.post("/append?region=eu", writes(range(1, 201), value="v" * 1000))
        node.post("/limits", {"bytes": 150_000})
        tool("park", node.url, "--region", "eu", "--to", 100, "--yes").check_returncode()
        self.assertNotIn("deadLetterSpace", shown(node))
        tool("park", node.url, "--region", "eu", "--all", "--yes").check_returncode()
        self.reported(node, "deadLetterSpace")
        self.assertIn("deadLetterSpace", tool("doctor", node.directory).stdout)

    def test_files(self) -> None:
        config, tokens = pathlib.Path("regions.toml"), pathlib.Path("tokens")
        pem = make_certificate(self.directory / "client.pem")
        config.write_text(f'[regions.eu]\nurl = "{self.receiver().url}"\ncertificate = "{pem}"\n')
        tokens.write_text(f"operate {(token := os.urandom(16).hex())}\n")
        on_all_addresses = ["bash", "-c", 'exec "${@/#127.0.0.1:/0.0.0.0:}"', "-"]
        node = self.local("--config", config, "--http-tokens", tokens, "--deployment=us,eu", wrapper=on_all_addresses)
        node.token = token
        for file in config, tokens:
            file.write_text("[")
        node.post("/configure", {"add": ["ap"]})
        self.reported(node, "configuration credentials certificate exposed declaration")
        shutil.rmtree(node.directory)
        self.reported(node, "storeUnusable", 74)

    def test_a_full_disk_leaves_the_node_ready_for_all_but_appends(self) -> None:
        node = self.local("--deployment", "us,eu", wrapper=self.small_disk("local"))
        node.post("/pause?region=eu")
        filler = fill(node)
        until(lambda: all(append(node, "k", 30_000).status == 507 for _ in range(3)))
        self.reported(node, "diskLow diskFull", 1)
        self.assertEqual((probe(node.port, "/live"), node.get("/ready").json["reason"]), (200, "full"))
        self.assertEqual(probe(node.port, "/ready?for=append"), 503)
        filler.unlink()
        self.assertEqual(probe(node.port, "/ready?for=append"), 200)

    def test_a_new_primary_that_waits_for_its_backlog(self) -> None:
        node = self.local()
        node.post("/configure", {"local": "us", "regions": ["us", "eu"]})
        node.post("/append?region=eu", writes([1]))
        node.post("/fail?region=us")
        self.assertEqual(node.post("/lead?region=eu").json["validMs"], 0)
        self.reported(node, "backlog")

    def test_an_outbox_keeps_its_writes_until_a_restored_deployment_has_its_primary(self) -> None:
        tool("init", "s", "--local", "us", "--regions", "us,eu")
        self.succeeds(tool("restore", "s", "--to", "restored", "--epoch", 2, "--yes"))
        node = self.local(name="restored")
        self.assertEqual(node.ask("POST", "/append?except=eu", {"key": "k", "value": "v"}).status, 503)
        node.post("/clear-resync?region=eu")
        self.assertEqual(node.post("/append?except=eu", {"key": "k", "value": "v"}).json[0]["accepted"], 1)

    def test_restored_deployments(self) -> None:
        self.unpack("wal")
        tool("init", "s", "--local", "us", "--regions", "us,eu")
        for name in "s", "wal":
            self.succeeds(tool("restore", name, "--to", f"{name}-2", "--epoch", 9, "--yes"))
        plain, logged = self.local(name="s-2"), self.local(name="wal-2")
        self.reported(plain, "awaitsPrimary", 1)
        self.reported(logged, "database", 1)

    def test_rows_that_differ(self) -> None:
        self.unpack("wal-compared")
        node = self.local("--probe-listen", f"127.0.0.1:{(port := free_port())}", name="wal-compared")
        self.reported(node, "rowsDiffer", 1)
        self.assertIn("table 't' (id > 1)", str(node.get("/overview").json["problems"]))
        self.assertEqual(node.metrics()['holdfast_rows_differ{region="eu",table="t",range="id > 1"}'], 1)
        self.assertEqual(node.metrics()['holdfast_region_problem{region="eu",problem="rowsDiffer"}'], 1)
        public = ask(f"http://127.0.0.1:{port}", "GET", "/metrics").text
        self.assertEqual(('holdfast_rows_differ{region="eu"} 1' in public, "id > 1" in public), (True, False))

    def databases(self) -> tuple[EmptyDatabase, list[str]]:
        """Returns the primary's database, and the options of a node with two regions."""
        us, eu = self.enterContext(EmptyDatabase()), self.enterContext(EmptyDatabase())
        return us, ["--deployment=us,eu", f"--region=us={us.url}", f"--region=eu={eu.url}"]

    def blocked_regions(self, store: object) -> list[str]:
        rows = map(json.loads, tool("replication", "status", store, "--format", "jsonl").stdout.splitlines())
        return [row["region"] for row in rows if row.get("blockedMs", 0) >= 3_600_000]

    def test_a_blocked_primary(self) -> None:
        database, options = self.databases()
        node, age = self.local(*options), 'holdfast_primary_blocked_seconds{region="us"}'
        until(lambda: node.ask("POST", "/link", "wal-start {}").text.startswith("ok"))
        database.blocked_milliseconds = 1000
        until(lambda: node.metrics().get(age), pause=0.1)
        self.assertNotIn("primaryBlocked", shown(node))
        database.blocked_milliseconds = 3_600_000
        self.reported(node, "primaryBlocked")
        self.assertGreaterEqual(node.metrics()[age], 3600)
        self.assertEqual(node.metrics()['holdfast_region_problem{region="us",problem="primaryBlocked"}'], 1)
        until(lambda: self.blocked_regions(node.directory) == ["us"])
        node.post("/fail?region=us")
        until(lambda: node.metrics()[age] == 0, pause=0.1)
        self.assertNotIn("primaryBlocked", shown(node))

    def test_every_replica_shows_a_blocked_primary(self) -> None:
        database, options = self.databases()
        database.blocked_milliseconds = 3_600_000
        nodes = [self.replica(*options, name=name) for name in ("r1", "r2")]
        until(lambda: nodes[0].ask("POST", "/link", "wal-start {}").text.startswith("ok"), pause=0.1)
        until(lambda: all("primaryBlocked" in shown(node) for node in nodes), pause=0.1)
        self.assertEqual([self.blocked_regions(node.url) for node in nodes], [["us"], ["us"]])

    def test_a_replica_without_a_source_for_its_state(self) -> None:
        tool("init", "s", "--local", "us", "--regions", "us,eu")
        self.succeeds(self.restore("s", "--to", "r1"))
        node = self.replica("--deployment", "us,ap", name="r2")
        self.reported(node, "needsSnapshot noLeader", 1)
        self.replica()
        until(lambda: probe(node.port, "/ready") == 200)
        self.assertCountEqual(node.get("/configuration").json["regions"], ["us", "eu"])

    def test_sick_members(self) -> None:
        sickness, endpoints = Sickness(self.directory, "r2"), f"{self.etcd},127.0.0.1:{free_port()}"
        node = self.local("--name=r1", "--etcd", endpoints, "--maintenance=100", "--deployment=us,eu", name="r1")
        until(lambda: probe(node.port, "/ready") == 200)
        other = self.replica("--advertise", "0.0.0.0:1", name="r2", wrapper=sickness.wrapper)
        until(lambda: probe(other.port, "/ready") == 200)
        sickness.set(clock_offset_seconds=60, sync_milliseconds=-1)
        node.post("/append?region=eu", writes([1]))
        self.reported(node, "etcdMember replicaUnreachable clock diskStalled")
        self.assertAlmostEqual(node.metrics()['holdfast_replica_clock_error_seconds{member="r2"}'], 60, delta=5)
        until(lambda: other.ask("GET", "/ready").json["reason"] == "stalled")
        for method, path in ("POST", "/heartbeat?region=us"), ("GET", "/state"), ("POST", "/pause?region=eu"):
            self.assertIn("The disk of replica 'r2' has stalled", other.ask(method, path).text)

    def test_a_slow_disk_of_etcd(self) -> None:
        self.require_strace()
        # Go makes system calls without the C library, so Sickness cannot delay them.
        delay = "strace -D -f --seccomp-bpf -o /dev/null -e trace=fdatasync -e inject=fdatasync:delay_exit=250ms"
        endpoint = self.start_etcd(wrapper=delay.split())
        node = self.local("--name=r1", "--etcd", endpoint, "--deployment=us,eu")
        until(lambda: probe(node.port, "/ready") == 200, pause=0.1)
        until(lambda: f"The disk of the etcd member {endpoint}" in node.get("/overview").text, pause=0.5)
        # The exit code depends on whether the write probe times out on this disk.
        self.reported(node, "etcdMember", exit_code=None)
        self.assertGreaterEqual(node.get("/status").json["log"]["members"][0]["syncMs"], 250)

    def test_replicas_with_different_urls(self) -> None:
        url, config = self.receiver().url, pathlib.Path("regions.toml")
        config.write_text(f'[regions.eu]\nurl = "{url}?secret"\n')
        node = self.replica("--deployment", "us,eu", "--region", f"eu={url}")
        other = self.replica("--config", config, name="r2")
        self.reported(node, "urlsDiffer")
        stored = subprocess.check_output(["etcdctl", "--endpoints", self.etcd, "get", "holdfast/node/", "--prefix"])
        self.assertNotIn("secret", stored.decode() + node.get("/overview").text + other.get("/overview").text)
        config.write_text(f'[regions.eu]\nurl = "{url.replace("//", "//r2:password@")}"\n')
        until(lambda: "urlsDiffer" not in shown(node) | shown(other), pause=0.1)

    def test_a_dead_replica_a_full_etcd_and_an_outage(self) -> None:
        with mock.patch.dict(os.environ, ETCD_QUOTA_BACKEND_BYTES=str(8 << 20)):
            node, other = self.replica(), self.replica(name="r2")
        node.post("/configure", DEPLOYMENT)
        # Once etcd is full, only a failed request to its registered address shows that r2 is down.
        until(lambda: sum(bool(row.get("address")) for row in node.get("/status").json["replicas"]) == 2)
        other.stop(signal.SIGTERM)
        put = ["etcdctl", "--endpoints", self.etcd, "put", "filler"]
        status = [*put[:3], "endpoint", "status", "-w", "json"]
        while json.loads(subprocess.check_output(status))[0]["Status"]["dbSize"] < 6 << 20:
            subprocess.run(put, input=b"x" * 200_000, capture_output=True, check=True)
        self.reported(node, "replicaSilent etcdQuota")
        # A restart does not bring the dead replica back, even for a moment.
        node.stop(signal.SIGTERM)
        node.start()
        until(lambda: probe(node.port, "/ready") == 200)
        self.assertIn("The state of replica r2 is unknown", node.get("/overview").text)
        until(lambda: b"space" in subprocess.run(put, input=b"x" * 500_000, capture_output=True, check=False).stderr)
        self.reported(node, "logRejectsWrites", 75)
        until(lambda: node.get("/status").json["replicas"][0]["silentMs"] > 10_000, pause=0.5)
        until(lambda: any((row.get("contact") or {}).get("failure") for row in node.get("/status").json["replicas"]))
        self.assertEqual(re.findall(r"[Rr]eplica (r\d) (?:has not reported|is unknown)", node.problems()), ["r2"])
        with self.etcd_outage():
            shutil.rmtree(other.directory)
            other.launch()
            self.reported(node, "logUnreachable", 75)
            until(lambda: probe(other.port, "/live") == 200)
            self.assertEqual(counted(other)["starting"], 1)
            self.assertEqual(other.stop(signal.SIGTERM), 0)
