"""A migration to another disk, or between a local store and replicas, keeps everything, or is refused."""

import signal

from harness import DEPLOYMENT, Node, tool, until, writes
from test_restore import RestoringTest


class MigrationTest(RestoringTest):
    def limit(self, *words: object) -> None:
        self.succeeds(tool("region", "limits", *words, "--yes"))

    def test_a_planned_move_marks_nothing_and_keeps_the_epoch_and_the_positions(self) -> None:
        node = self.local(name="old")
        node.post("/configure", DEPLOYMENT)
        node.post("/switchover?region=eu")
        node.post("/append?region=ap", writes([1, 2, 3]))
        node.post("/acknowledge?region=ap&through=1")
        expected = self.rows("records", node.url)

        def check_and_stop(node: Node) -> None:
            until(lambda: node.ask("GET", "/ready").status == 200)
            lease = node.post("/lead?region=eu&process=1&epochSeen=2").json
            self.assertEqual((lease["epoch"], lease["actingPrimary"], lease["validMs"] > 0), (2, "eu", True))
            self.assertEqual((self.marked(node.url), self.rows("records", node.url)), ([], expected))
            self.assertEqual(node.stop(signal.SIGTERM), 0)

        self.assertEqual(tool("restore", "old", "--to", "moved", "--up-to-date", "--yes").returncode, 75)
        check_and_stop(node)
        self.succeeds(tool("restore", "old", "--to", "moved", "--up-to-date", "--yes"))
        check_and_stop(self.local(name="moved"))
        self.succeeds(tool("load", "backup", stdin=self.succeeds(tool("dump", "moved"))))
        self.succeeds(tool("restore", "backup", "--to", "loaded", "--up-to-date", "--yes"))
        check_and_stop(self.local(name="loaded"))
        self.succeeds(self.restore("loaded", "--to", "r1"))
        check_and_stop(self.replica())
        self.succeeds(tool("restore", "r1", "--to", "back", "--up-to-date", "--yes"))
        check_and_stop(self.local(name="back"))

    def test_refuses_each_byte_limit_that_replicas_would_exceed(self) -> None:
        for overflow, effect in ("dropOldest", "drop entries of"), ("reject", "reject appends for"):
            for option in ["--region", "eu", "--bytes"], ["--total-bytes"]:
                store = overflow + option[-1]
                words = [store, "--to", f"{store}-1", "--prefix", f"{store}/"]
                tool("init", store, "--local", "us", "--regions", "us,eu")
                self.succeeds(tool("append", store, "--region", "eu", stdin=writes([1, 2], value="v" * 20_000)))
                self.limit(store, "--region", "eu", "--overflow", overflow)
                # The queue fits into this total, but not beside the share that is reserved for the other region.
                self.limit(store, *option, 10_000 if "--bytes" in option else 45_000)
                self.assertIn(f"would {effect} region 'eu'", self.restore(*words).stderr)
                self.limit(store, *option, 60_000)
                self.assertIn("has 2 queued writes", self.succeeds(self.restore(*words)))

    def test_downtime_still_does_not_count_towards_an_age_limit(self) -> None:
        # The fixture's entries were queued years ago, before a reboot.
        self.unpack("leases")
        self.limit("leases", "--region", "eu", "--age", "1h", "--overflow", "dropOldest")
        self.succeeds(self.restore("leases", "--to", "r1"))
        nodes = [self.replica(), self.replica(name="r2")]
        until(lambda: nodes[1].ask("GET", "/ready").status == 200)
        nodes[0].post("/append?region=eu", writes([4]))
        self.assertEqual([node.queue("eu")["entries"] for node in nodes], [4, 4])

    def test_a_write_ahead_log_continues_in_both_directions(self) -> None:
        def log(store: str) -> list[object]:
            status = [(row["region"], row["index"]) for row in self.rows("replication", "status", store)]
            return [status, self.marked(store), self.rows("records", store)]

        self.unpack("wal")
        expected = log("wal")
        self.assertRegex(self.restore("wal", "--to", "r1", "--epoch", 9).stderr, "epoch 9.*--epoch")
        self.succeeds(self.restore("wal", "--to", "r1"))
        node = self.replica()
        self.assertEqual(log(node.url), expected)
        node.stop(signal.SIGTERM)
        self.assertIn("add --up-to-date", tool("restore", "r1", "--to", "back", "--yes").stderr)
        self.succeeds(tool("restore", "r1", "--to", "back", "--up-to-date", "--yes"))
        self.assertEqual(log("back"), expected)

        # A log that must be reset after a restore is still reset after a migration.
        self.assertIn("is reset", self.succeeds(tool("restore", "back", "--to", "stale", "--yes")))
        self.succeeds(self.restore("stale", "--to", "r2", "--prefix", "new/"))
        self.assertEqual(log("r2"), log("stale"))
        self.assertNotEqual(log("r2"), expected)
        history = [(row["event"], row["mode"], row["epoch"]) for row in self.rows("history", "r2")[-4:]]
        self.assertGreater(derived := history[2][2], 1 << 40)
        self.assertEqual(
            history,
            [
                ("migrated", "replicated", 1),
                ("migrated", "local", 1),
                ("restored", "local", derived),
                ("migrated", "replicated", derived),
            ],
        )

    def test_a_stopped_replica_becomes_a_local_store(self) -> None:
        node = self.replica()
        node.post("/configure", DEPLOYMENT)
        for number in range(1, 8):
            node.post("/append?region=eu", writes([number]))
        words = ["restore", "r1", "--to", "data", "--epoch", 1, "--up-to-date", "--yes"]
        self.assertEqual(tool(*words).returncode, 75)
        node.stop()
        self.assertRegex(tool(*words).stderr, "--up-to-date.*SIGTERM")

        # So few writes are not merged, and each is larger in a block of its own than uncompressed.
        for limit in 600, 60_000:
            node.start()
            node.post("/limits?region=eu", {"bytes": limit})
            expected = self.rows("records", "r1")
            node.stop(signal.SIGTERM)
            self.assertEqual("would reject appends" in tool(*words).stderr, limit == 600)
        self.assertEqual((len(expected), self.rows("records", "data"), self.marked("data")), (7, expected, []))
        self.succeeds(tool("restore", "r1", "--to", "unsure", "--epoch", 1, "--yes"))
        self.assertGreater(self.shift(expected, self.rows("records", "unsure")), 1 << 40)
        self.assertEqual(self.marked("unsure"), ["ap", "eu"])
