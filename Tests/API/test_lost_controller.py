"""A node that restarts on an empty directory or on an old copy learns from its regions that it has gone back."""

import logging
import shutil
import signal
import threading
import wsgiref.simple_server

import holdfast
import python_apps
from harness import DEPLOYMENT, Node, ProgramTest, until, writes

logging.getLogger("holdfast").addHandler(logging.NullHandler())

WITH_LEASES = DEPLOYMENT | {"leaseMs": 300}


class QuietHandler(wsgiref.simple_server.WSGIRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


class LostControllerTest(ProgramTest):
    def python_receiver(self) -> str:
        """Starts a receiver with an empty database, and returns its URL."""
        database = str(self.directory / "ap.sqlite")
        receiver = holdfast.Receiver(
            lambda: python_apps.connect(database), lambda _database, _entry: None, allow_anonymous=True
        )
        server = self.enterContext(
            wsgiref.simple_server.make_server("127.0.0.1", 0, receiver, handler_class=QuietHandler)
        )
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        self.addCleanup(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}/"

    def copy_and_fail_over(self, deployment: dict[str, object], *options: str) -> Node:
        """Starts a node whose primary is eu in epoch 2, and keeps a copy from epoch 1, whose primary is us."""
        self.deployment, node = deployment, self.local(*options)
        node.post("/configure", deployment)
        node.stop(signal.SIGTERM)
        shutil.copytree(node.directory, self.directory / "copy", ignore=shutil.ignore_patterns("*.sock"))
        node.start()
        node.post("/heartbeat?region=eu")
        node.post("/fail?region=us&to=eu")
        until(lambda: node.get("/lead").json["epoch"] == 2)
        return node

    def restart(self, node: Node, *, is_empty: bool) -> None:
        node.stop()
        shutil.rmtree(node.directory)
        if not is_empty:
            shutil.copytree(self.directory / "copy", node.directory)
        node.start()
        if is_empty:
            node.post("/configure", self.deployment)

    def deliver(self, node: Node, number: int) -> None:
        node.post("/append?region=ap", writes([number]))
        until(lambda: node.queue("ap")["entries"] == 0)

    def marked(self, node: Node) -> set[str]:
        return {row["region"] for row in node.get("/status").json["regions"] if row["needsResync"]}

    def check_waits_for_its_primary(self, node: Node) -> None:
        until(lambda: node.get("/lead").json["epoch"] > 2)
        self.assertEqual(self.marked(node), {"us", "eu", "ap"})
        self.assertEqual([node.post(f"/lead?region={name}&process=1").json["validMs"] for name in ["us", "eu"]], [0, 0])
        self.assertIn("newest data", node.problems())
        node.post("/clear-resync?region=eu")
        until(lambda: node.get("/lead").json["actingPrimary"] == "eu")
        self.assertEqual(self.marked(node), {"us", "ap"})

    def check_a_lease_notices(self, *, is_empty: bool) -> None:
        node = self.copy_and_fail_over(WITH_LEASES)
        lease = self.enterContext(holdfast.Lease(self.enterContext(holdfast.Client(node.url)), "eu"))
        with lease.write(wait=60) as epoch:
            self.assertEqual(epoch, 2)
        self.restart(node, is_empty=is_empty)
        self.check_waits_for_its_primary(node)
        named = node.get("/lead").json["epoch"]
        until(lambda: lease.primary.epoch == named)
        with lease.write(wait=60) as epoch:
            self.assertEqual(epoch, named)

    def check_a_receiver_notices(self, *, is_empty: bool) -> None:
        node = self.copy_and_fail_over(WITH_LEASES, f"--region=ap={self.python_receiver()}")
        self.deliver(node, 1)
        self.assertEqual(self.marked(node), set())
        self.restart(node, is_empty=is_empty)
        self.check_waits_for_its_primary(node)

    def test_a_lease_notices_an_empty_directory(self) -> None:
        self.check_a_lease_notices(is_empty=True)

    def test_a_lease_notices_an_old_copy(self) -> None:
        self.check_a_lease_notices(is_empty=False)

    def test_a_receiver_notices_an_empty_directory(self) -> None:
        self.check_a_receiver_notices(is_empty=True)

    def test_a_receiver_notices_an_old_copy(self) -> None:
        self.check_a_receiver_notices(is_empty=False)

    def test_without_leases_the_epoch_of_a_receiver_is_ignored(self) -> None:
        """Each region may then have a store of its own, whose epochs are unrelated."""
        node = self.copy_and_fail_over(DEPLOYMENT, f"--region=ap={self.python_receiver()}")
        self.deliver(node, 1)
        self.restart(node, is_empty=False)
        # The node would have compared the epochs before it acknowledged this write.
        self.deliver(node, 2)
        self.assertEqual((node.get("/lead").json["epoch"], self.marked(node)), (1, set()))
