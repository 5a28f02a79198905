"""A restarted replica keeps its store unless a better state is known to exist."""

import contextlib
import os
import pathlib
import signal
import subprocess

import lmdb
from harness import DEPLOYMENT, PROGRAMS, Node, free_port, tool, until, writes
from test_restore import RestoringTest


def store(node: Node) -> pathlib.Path:
    return node.directory / "replica" / (node.directory / "replica/CURRENT").read_text().strip()


class LastCopyTest(RestoringTest):
    def refusal(self, name: str) -> str:
        """Starts a replica that must exit by itself and leave its stores in place."""
        stores = sorted(self.directory.glob(f"{name}/replica/*/data.mdb"))
        options = ["--name", name, "--etcd", self.etcd, "--maintenance", "100", "--listen", f"127.0.0.1:{free_port()}"]
        command = [PROGRAMS / "holdfast-node", name, *options]
        outcome = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        self.assertNotEqual(outcome.returncode, 0)
        self.assertEqual(sorted(self.directory.glob(f"{name}/replica/*/data.mdb")), stores)
        return outcome.stderr

    def test_without_a_majority_no_replica_starts_and_the_chosen_store_is_restored(self) -> None:
        first, second = self.replica(), self.replica(name="r2")
        second.post("/configure", DEPLOYMENT)
        second.post("/append?region=eu", writes([1, 2, 3]))
        second.stop(signal.SIGTERM)
        with lmdb.open(str(store(second)), max_dbs=64, lock=False) as file, file.begin(write=True) as transaction:
            for name in [name for name, _ in transaction.cursor() if name.startswith(b"seen/")]:
                transaction.drop(file.open_db(name, txn=transaction), delete=False)
        second.start()
        with contextlib.suppress(OSError):
            first.ask("POST", "/check-digest")
        for node in first, second:
            node.process.wait(60)
        for name in "r1", "r2", "r1":
            self.assertIn("no state has a majority", self.refusal(name))
        # Earlier releases left the same text under this name.
        os.rename("r2/replica/DIVERGED", "r2/replica/NEEDS_SNAPSHOT")
        self.assertIn("no state has a majority", self.refusal("r2"))
        self.succeeds(self.restore("r1", "--to", "new", "--prefix", "new/", "--epoch", 1))
        self.assertEqual(self.replica("--prefix", "new/", name="new").queue("eu")["entries"], 3)

    def test_a_damaged_store_stays_until_a_healthy_replica_runs(self) -> None:
        # The log of a migrated store lacks that store's writes, as a trimmed one does.
        tool("init", "s", "--local", "us", "--regions", "us,eu")
        tool("append", "s", "--region", "eu", stdin=writes([1]))
        self.succeeds(self.restore("s", "--to", "r1"))
        first, second = self.replica(), self.replica(name="r2")
        until(lambda: second.ask("GET", "/ready").status == 200)
        for node in second, first:
            node.stop(signal.SIGTERM)
        os.truncate(store(second) / "data.mdb", 20_000)
        self.assertIn("may be the last copy", self.refusal("r2"))
        first.start()
        second.start()
        until(lambda: second.ask("GET", "/ready").status == 200)
        self.assertEqual(second.queue("eu")["entries"], 1)

    def test_a_store_survives_the_loss_of_its_pointer_or_of_the_log(self) -> None:
        node = self.replica()
        node.post("/configure", DEPLOYMENT)
        node.stop(signal.SIGTERM)
        os.rename("r1/replica/CURRENT", "pointer")
        self.assertIn("no file CURRENT", self.refusal("r1"))
        os.rename("pointer", "r1/replica/CURRENT")
        pathlib.Path("r1/replica/NEEDS_SNAPSHOT").write_text("A block is damaged.")
        self.lose_etcd()
        self.assertIn("belongs to another log", self.refusal("r1"))
