"""A cluster starts from a store or a backup, and a replica's backup becomes a local store."""

import contextlib
import http.client
import itertools
import json
import shutil
import signal
import subprocess
import threading
from collections.abc import Iterable, Iterator
from typing import Any

import zstandard
from harness import DEPLOYMENT, PROGRAMS, ROOT, Node, ProgramTest, tool, until, writes


class RestoringTest(ProgramTest):
    """A test that runs in its own directory, and restores stores there."""

    def setUp(self) -> None:
        super().setUp()
        self.enterContext(contextlib.chdir(self.directory))

    def restore(self, *words: object, wrapper: Iterable[str] = ()) -> subprocess.CompletedProcess[str]:
        command = [*wrapper, PROGRAMS / "holdfast-node", "restore", *map(str, words), "--etcd", self.etcd]
        return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)

    def succeeds(self, outcome: subprocess.CompletedProcess[str]) -> str:
        self.assertEqual(outcome.returncode, 0, outcome.stderr)
        return outcome.stdout

    def rows(self, *words: object) -> list[Any]:
        return [json.loads(line) for line in self.succeeds(tool(*words, "--format", "jsonl")).splitlines()]

    def shift(self, before: list[Any], after: list[Any]) -> int:
        """Checks that two lists of entries differ only by a constant in their positions, and returns that constant."""
        shift = after[0]["position"] - before[0]["position"]
        self.assertEqual(after, [row | {"position": row["position"] + shift} for row in before])
        return shift

    def marked(self, store: str) -> list[str]:
        return [row["region"] for row in self.rows("queues", store) if row["needsResync"]]

    def unpack(self, name: str) -> None:
        """Copies a compatibility fixture into a directory with its name."""
        fixture = ROOT / "Tests/Compatibility/Fixtures/version-1" / name
        (self.directory / name).mkdir()
        shutil.copy(fixture / "LOCK", name)
        for packed in fixture.glob("*.zst"):
            file, size, _ = packed.name.rsplit(".", 2)
            (self.directory / name / file).write_bytes(zstandard.decompress(packed.read_bytes(), int(size)))


class RestoreTest(RestoringTest):
    def setUp(self) -> None:
        super().setUp()
        # The keys of the acknowledged writes, in the order of their acknowledgements.
        self.ledger: list[str] = []
        self.numbers = itertools.count(1000)

    def cluster(self, *options: object) -> list[Node]:
        """Starts the empty replicas first: they must not begin without the restored state."""
        nodes = [self.replica(*options, name=name) for name in ["r3", "r2", "r1"]]
        until(lambda: all(node.ask("GET", "/ready").status == 200 for node in nodes))
        return nodes

    @contextlib.contextmanager
    def load(self, nodes: list[Node]) -> Iterator[None]:
        """Appends through the nodes in turn, until the block has ended and has stopped them."""

        def append() -> None:
            with contextlib.suppress(OSError, http.client.HTTPException, AssertionError):
                for node, number in zip(itertools.cycle(nodes), self.numbers):
                    node.post("/append?region=eu", {"key": f"k{number}", "value": "v" * (number % 700)})
                    self.ledger.append(f"k{number}")

        client, start = threading.Thread(target=append), len(self.ledger)
        client.start()
        until(lambda: len(self.ledger) > start + 30)
        yield
        client.join()

    def test_from_one_node_to_replicas_and_back_from_the_loss_of_all_machines(self) -> None:
        local = self.local()
        local.post("/configure", DEPLOYMENT | {"leaseMs": 200})
        local.post("/append?region=ap", writes([1, 2, 3]))
        local.park("ap", 1)
        local.post("/limits?region=ap", {"entries": 5000})
        local.post("/replay?region=eu", {"batchEntries": 7})
        with self.load([local]):
            self.assertEqual(self.restore("local", "--to", "r1").returncode, 75)
            local.stop()
        self.assertIn("has moved", self.succeeds(self.restore("local", "--to", "r1")))
        refused = tool("append", "local", "--region", "eu", stdin=writes([9]))
        self.assertNotEqual(refused.returncode, 0)
        self.assertIn(f"etcd at {self.etcd}", refused.stderr)

        nodes = self.cluster()
        self.assertEqual([row["needsResync"] for row in nodes[0].get("/status").json["regions"]], [False] * 3)
        nodes[0].post("/heartbeat?region=us")
        with self.load(nodes):
            in_backup = list(self.ledger)
            self.succeeds(tool("backup", nodes[0].url, "--to", "backup"))
            seen = nodes[1].post("/fail?region=us&to=eu&force=true").json["epoch"]
            for node in nodes:
                node.stop()
        self.lose_etcd()
        for node in nodes:
            shutil.rmtree(node.directory)

        self.succeeds(self.restore("backup", "--to", "unsure", "--prefix", "unsure/"))
        self.assertEqual(self.marked("unsure"), ["ap", "eu", "us"])
        self.assertIn("resynchronisation: ap, eu", self.succeeds(self.restore("backup", "--to", "r1", "--epoch", seen)))
        receiver = self.receiver()
        nodes = self.cluster("--region", f"eu={receiver.url}")
        for node in nodes:
            for region in "us", "eu":
                self.assertEqual(node.post(f"/lead?region={region}&process=1").json["validMs"], 0)
            self.assertEqual(node.ask("POST", f"/lead?region=us&process=1&epoch={seen}").status, 409)
            self.assertEqual(node.post("/lead?region=us&process=1").json["epoch"], seen + 1)
            self.assertEqual([line["key"] for line in node.get("/dlq?region=ap").lines], ["k1"])
            self.assertEqual(node.get("/limits?region=ap").json["entries"], 5000)
            self.assertEqual(node.get("/replay?region=eu").json["batchEntries"], 7)
            self.assertEqual(node.post("/append?region=ap", writes([2])).json[0]["accepted"], 0)
        nodes[0].post("/append?region=eu", {"key": "k999999", "value": "after the restore"})
        until(lambda: nodes[0].queue("eu")["entries"] == 0)
        received = list(dict.fromkeys(key for key, _ in receiver.received))
        self.assertEqual([key for key in received if key in in_backup], in_backup)
        self.assertEqual(received, sorted(received, key=lambda key: int(key[1:])))
        nodes[1].post("/clear-resync?region=eu")
        until(lambda: all(node.post("/lead?region=eu&process=1").json["validMs"] > 0 for node in nodes))
        digest = nodes[0].post("/check-digest").json
        self.assertEqual(
            {node.get(f"/digest?index={digest['index']}").json["digest"] for node in nodes}, {digest["digest"]}
        )

        self.succeeds(tool("restore", "backup", "--to", "back", "--epoch", seen + 1, "--yes"))
        self.succeeds(tool("check", "back", "--level", "deep"))
        back = self.local(name="back")
        back.post("/append?region=eu", {"key": "k", "value": "v"})
        self.assertGreater(back.queue("eu")["entries"], len(in_backup))

    def test_a_running_replica_is_refused_as_in_use_also_if_its_files_have_no_deployment(self) -> None:
        self.replica(name="old")
        refused = self.restore("old", "--to", "r1", "--prefix", "new/", "--epoch", 2)
        self.assertEqual(refused.returncode, 75, refused.stderr)

    def test_every_form_of_a_backup_is_restored_or_the_error_says_how(self) -> None:
        node = self.replica("--deployment", "us,eu")
        until(lambda: node.ask("GET", "/ready").status == 200)
        node.post("/append?region=eu", writes([1, 2]))
        node.post("/snapshot")
        shutil.copy(max((node.directory / "snapshots").iterdir()), "snapshot")
        subprocess.run(["curl", "-sfd", "", "--noproxy", "*", "-o", "download", f"{node.url}/backup"], check=True)
        (self.directory / "dump").write_text(self.succeeds(tool("dump", node.url)))
        self.succeeds(tool("backup", node.url, "--to", "backup"))
        subprocess.run("tar cf tar backup && gzip -c download >gzip", shell=True, check=True)
        for file in "snapshot", "download", "dump", "tar", "gzip":
            with self.subTest(file):
                outcomes = [tool("restore", file, "--to", "new", "--yes"), self.restore(file, "--to", "new")]
                self.assertEqual([outcome.returncode for outcome in outcomes], [66, 66])
                (advice,) = {outcome.stderr.splitlines()[0].split(": ", 1)[1] for outcome in outcomes}
                if file in ("tar", "gzip"):
                    self.assertRegex(advice, f"{file}.*unpack it")
                    continue
                command = advice.rsplit(": ", 1)[1].replace("DIR", f"{file}-1").replace("FILE", file)
                subprocess.run(f"PATH={PROGRAMS}:$PATH; {command}", shell=True, check=True, capture_output=True)
                self.succeeds(tool("restore", f"{file}-1", "--to", f"{file}-2", "--yes"))
                self.assertEqual([row["key"] for row in self.rows("records", f"{file}-2")], ["k1", "k2"])
        dashes = [tool(verb, "backup", "--to", "-") for verb in ("backup", "restore", "compact", "recover")]
        dashes += [tool("load", "-", "dump"), self.restore("backup", "--to", "-", "--epoch", 1)]
        self.assertEqual([(each.returncode, "standard input" in each.stderr) for each in dashes], [(64, True)] * 6)
        self.assertFalse((self.directory / "-").exists())

    def test_the_history_and_a_stopped_replica_start_a_new_log(self) -> None:
        old = self.replica(name="old")
        old.post("/configure", DEPLOYMENT)
        old.post("/switchover?region=eu&reason=drill")
        old.post("/append?region=ap", writes([1]))
        self.assertEqual(self.restore("old", "--to", "r1", "--prefix", "new/", "--epoch", 2).returncode, 75)
        old.stop(signal.SIGTERM)
        taken = self.restore("old", "--to", "r1", "--epoch", 2)
        self.assertIn("There is a log", taken.stderr)
        self.assertFalse((self.directory / "r1").exists())
        self.succeeds(self.restore("old", "--to", "r1", "--prefix", "new/", "--epoch", 2))
        self.assertIn("There is a log", self.restore("old", "--to", "r2", "--prefix", "new/", "--epoch", 2).stderr)
        node = self.replica("--prefix", "new/")
        self.assertIn("drill", node.get("/history").text)
        self.assertEqual((node.get("/lead").json["epoch"], node.queue("ap")["entries"]), (3, 1))

    def test_stores_of_earlier_releases_and_with_every_feature_move_into_a_cluster(self) -> None:
        for name in ["release-5cb0fed-killed", "release-6aef3cf9-killed", "leases", "queues", "replicated", "wal"]:
            with self.subTest(name):
                self.unpack(name)
                records, *others = reads = [["records", "--values", "base64"], ["dlq", "export"], ["lost"]]
                expected = [self.succeeds(tool(*words, name)) for words in reads]
                self.succeeds(self.restore(name, "--to", f"{name}-1", "--prefix", f"{name}/", "--epoch", 1))
                if name == "replicated":
                    # A replica may be behind its log, so it is restored like a backup instead of being migrated.
                    self.assertGreater(self.shift(self.rows(*records, name), self.rows(*records, f"{name}-1")), 1 << 40)
                    reads, expected = others, expected[1:]
                self.assertEqual([self.succeeds(tool(*words, f"{name}-1")) for words in reads], expected)
                first, second = (self.replica("--prefix", f"{name}/", name=f"{name}-{number}") for number in [1, 2])
                for row in second.get("/state").json["regions"]:
                    second.post(f"/drain?region={row['region']}")
                digest = first.post("/check-digest").json
                self.assertEqual(second.get(f"/digest?index={digest['index']}").json["digest"], digest["digest"])
                for node in first, second:
                    self.assertEqual(node.stop(signal.SIGTERM), 0)
                self.succeeds(tool("check", second.directory, "--level", "deep"))

    def test_no_region_leads_after_a_missed_failover_until_the_newest_is_named(self) -> None:
        tool("init", "s", "--local", "us", "--regions", "us,eu,ap")
        self.assertFalse(self.rows("restore", "s", "--to", "same", "--epoch", 1, "--yes")[0]["awaitsPrimary"])
        self.assertEqual(self.marked("same"), ["ap", "eu"])
        result = self.rows("restore", "s", "--to", "a", "--epoch", 2, "--yes")[0]
        self.assertIn("holdfast region clear-resync a --region", result["warnings"][-1])
        self.assertIn("newest data", tool("doctor", "a").stdout)
        # No kind of copy may end the wait.
        self.succeeds(tool("recover", "a", "--to", "b"))
        self.succeeds(tool("load", "loaded", stdin=self.succeeds(tool("dump", "a"))))
        self.succeeds(tool("restore", "loaded", "--to", "c", "--up-to-date", "--yes"))
        self.succeeds(tool("restore", "a", "--to", "d", "--epoch", 3, "--yes"))
        # Without --epoch, any number of failovers may have been missed.
        self.assertIn(self.rows("restore", "s", "--to", "e", "--yes")[0]["epoch"], range(1 << 40, 1 << 53))
        for name, newest in zip("abcde", ["eu", "us", "ap", "eu", "us"], strict=True):
            node = self.local(name=name)

            def holders(node: Node = node) -> list[str]:
                return [r for r in ["ap", "eu", "us"] if node.post(f"/lead?region={r}&process=1").json["validMs"]]

            self.assertIn("newest data", node.ask("POST", "/fail?region=us").text)
            self.assertIn("newest data", node.problems())
            self.assertEqual((holders(), self.marked(name)), ([], ["ap", "eu", "us"]))
            words = ["region", "clear-resync", name, "--region", newest, "--format", "table"]
            self.assertIn(f"{newest} is now the acting primary", self.succeeds(tool(*words)))
            self.assertNotIn("is now", self.succeeds(tool(*words)))
            node.stop()
            node.start()
            self.assertEqual((holders(), set(self.marked(name))), ([newest], {"ap", "eu", "us"} - {newest}))
            node.stop(signal.SIGTERM)
            self.succeeds(tool("check", name, "--level", "deep"))

    def test_names_the_old_replicas_that_are_still_running(self) -> None:
        old, gone = self.replica(name="old"), self.replica(name="gone")
        old.post("/configure", DEPLOYMENT)
        gone.stop()
        self.succeeds(tool("backup", old.url, "--to", "backup"))
        words = ["backup", "--to", "r1", "--prefix", "new/", "--epoch", 1]
        # A starved replica can miss one search, and repeating the restore is harmless.
        until(lambda: "'holdfast/': old. They belong to the source's" in self.succeeds(self.restore(*words)))
        old.stop(signal.SIGTERM)
        output = self.succeeds(self.restore(*words))
        self.assertNotIn("still running", output)
        self.assertIn("queued for the primary", output)

    def test_only_the_same_restore_counts_as_a_repetition(self) -> None:
        tool("init", "s", "--local", "us", "--regions", "us,eu")
        for number in 1, 2:
            tool("append", "s", "--region", "eu", stdin=writes([number]))
            tool("backup", "s", "--to", f"b{number}")
        outcomes = [self.restore(backup, "--to", "r1", "--epoch", 1).returncode for backup in ["b1", "b1", "b2"]]
        self.assertEqual(outcomes, [0, 0, 73])
        # Once the replica has run, its directory cannot start another log.
        node = self.replica()
        node.post("/append?region=eu", writes([3]))
        node.stop(signal.SIGTERM)
        self.assertIn(
            "already contains a replica", self.restore("b1", "--to", "r1", "--epoch", 1, "--prefix", "other/").stderr
        )

    def test_a_killed_restore_can_be_repeated_and_loses_no_write(self) -> None:
        self.require_strace()
        for step in itertools.count(1, 2):
            store, words = f"s{step}", ["--to", f"r{step}", "--prefix", f"log{step}/"]
            tool("init", store, "--local", "us", "--regions", "us,eu")
            tool("append", store, "--region", "eu", stdin=writes([1]))
            kill = [
                "strace",
                "-f",
                "-o",
                "/dev/null",
                "-e",
                "trace=fsync",
                "-e",
                f"inject=fsync:signal=KILL:when={step}",
            ]
            killed = self.restore(store, *words, wrapper=kill).returncode != 0
            # The store either refuses this write, or the cluster gets it.
            count = 1 + (tool("append", store, "--region", "eu", stdin=writes([2])).returncode == 0)
            self.assertIn("has moved", self.succeeds(self.restore(store, *words)))
            queues = [json.loads(line) for line in self.succeeds(tool("queues", f"r{step}")).splitlines()]
            self.assertEqual(sum(queue["entries"] for queue in queues), count, step)
            if not killed:
                self.assertEqual((step > 4, count), (True, 1))
                return
