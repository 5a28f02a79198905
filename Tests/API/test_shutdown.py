"""A node that gets SIGTERM finishes what it has begun."""

import contextlib
import http.client
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from harness import DEPLOYMENT, ROOT, Node, ProgramTest, free_port, tool, until, writes
from raw_http import APPEND, RawConnection, request
from reverse_proxy import Reply, ReverseProxy


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Load:
    """Clients that append writes without identities, each until its first failure."""

    def __init__(self) -> None:
        self.acknowledged: list[str] = []
        self.failures: list[object] = []

    @contextlib.contextmanager
    def on(self, port: int) -> Iterator[None]:
        stop = threading.Event()
        with ThreadPoolExecutor(6) as pool:
            clients = [pool.submit(self._append, port, client, stop) for client in range(6)]
            try:
                until(lambda: len(self.acknowledged) > 30)
                yield
            finally:
                stop.set()
        self.failures += [error for client in clients if (error := client.exception())]

    def _append(self, port: int, client: int, stop: threading.Event) -> None:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
            while not stop.is_set():
                key = f"{client}-{len(self.acknowledged)}"
                headers = {"Connection": "close"} if client % 3 == 0 else {}
                connection.request("POST", "/append?region=eu", json.dumps({"key": key, "value": "v"}), headers)
                response = connection.getresponse()
                body = response.read()
                assert response.status == 200, (response.status, body)
                self.acknowledged.append(key)


class ShutdownTest(ProgramTest):
    def begin_to_drain(self, node: Node) -> None:
        node.process.terminate()
        until(lambda: not is_listening(node.port))

    def assert_exits_in_order(self, node: Node) -> None:
        self.assertEqual(node.process.wait(60), 0)
        self.assertNotIn("reached its deadline", node.log)

    def assert_queued(self, node: Node, keys: list[str]) -> None:
        lines = tool("records", node.url, "--region", "eu", "--format", "jsonl").stdout.splitlines()
        self.assertCountEqual([json.loads(line)["key"] for line in lines], keys)

    def test_every_queued_append_is_answered(self) -> None:
        for start in self.local, self.replica:
            node, load = start("--shutdown-delay", 0, "--http-threads", 2), Load()
            node.post("/configure", DEPLOYMENT)
            with load.on(node.port):
                node.process.terminate()
                self.assert_exits_in_order(node)
            node.start()
            self.assert_queued(node, load.acknowledged)

    def test_is_not_ready_but_serves_until_its_clients_have_left(self) -> None:
        # The node stays unconfigured, because a successful check of /ready would make it wait for the whole delay.
        node = self.local("--shutdown-delay", "10min")
        node.get("/deliveries")
        node.process.terminate()
        until(lambda: node.get("/deliveries") and node.ask("GET", "/ready").json.get("reason") == "stopping")
        for _ in range(10):
            statuses = [node.ask("GET", path).status for path in ("/ready", "/live", "/deliveries")]
            self.assertEqual(statuses, [503, 200, 200])
        self.assert_exits_in_order(node)

    def test_a_pause_in_the_requests_does_not_end_the_delay_behind_a_load_balancer(self) -> None:
        checked, unchecked = (self.local("--shutdown-delay", "10min", name=name) for name in ("checked", "unchecked"))
        checked.post("/configure", DEPLOYMENT)
        until(lambda: checked.ask("OPTIONS", "/ready").status == 200)
        checked.process.terminate()
        until(lambda: checked.ask("GET", "/ready").status == 503)
        # The other node exits after a pause in its requests, so the first one has then been idle for at least as long.
        unchecked.post("/configure", DEPLOYMENT)
        unchecked.process.terminate()
        self.assert_exits_in_order(unchecked)
        checked.post("/append?region=eu", writes([1]))

    def test_uploads_downloads_and_long_polls_end_normally(self) -> None:
        node, body = self.local(), writes([99]).encode()
        node.post("/configure", DEPLOYMENT)
        node.post("/append?region=eu", writes(range(1, 8), value="x" * 100_000))
        idle, upload, download, poll, control = (RawConnection(self, node) for _ in range(5))
        upload.begin(APPEND, body)
        download.send(request("POST /drain?region=eu"))
        download.head()
        poll.begin("GET /lead?after=9")
        control.send(request("POST /control", b'lead {"after":9,"waitMs":60000}'))
        self.begin_to_drain(node)
        self.assertEqual(json.loads(poll.reply().body)["actingPrimary"], "us")
        self.assertRegex(control.reply().body, b'^ok .*"us"')
        self.assertEqual(idle.rest(), b"")
        upload.send(body)
        reply = upload.reply()
        self.assertEqual((reply.status, reply.headers["Connection"]), (200, "close"))
        self.assertEqual(len(json.loads(download.rest())["entries"]), 7)
        self.assert_exits_in_order(node)

    def held_receiver(self) -> tuple[str, threading.Event, threading.Event]:
        """A receiver's URL, an event that it sets when a batch arrives, and an event that lets it respond."""
        receiver, arrived, release = self.enterContext(ReverseProxy()), threading.Event(), threading.Event()
        self.addCleanup(release.set)

        def hold(_path: str, body: bytes) -> Reply:
            if body:
                arrived.set()
                release.wait()
            return 200, {}, b""

        receiver.intercept = hold
        return receiver.url, arrived, release

    def test_a_send_in_flight_is_acknowledged(self) -> None:
        for start in self.local, self.replica:
            url, arrived, release = self.held_receiver()
            node = start("--region", f"eu={url}")
            node.post("/configure", DEPLOYMENT)
            node.post("/append?region=eu", writes([1]))
            until(arrived.is_set)
            self.begin_to_drain(node)
            release.set()
            self.assert_exits_in_order(node)
            release.clear()
            node.start()
            self.assertEqual(node.queue("eu")["acknowledged"], 1)

    def test_stuck_peers_cannot_prevent_the_exit(self) -> None:
        url, arrived, _ = self.held_receiver()
        node = self.replica("--region", f"eu={url}", "--shutdown-delay", 0, "--http-stall", "10min")
        node.post("/configure", DEPLOYMENT)
        node.post("/append?region=eu", writes(range(1, 11), value="x" * 100_000))
        until(arrived.is_set)
        upload, download, proposal = (RawConnection(self, node) for _ in range(3))
        upload.begin(APPEND, writes([98]).encode())
        download.send(request("GET /batches?region=eu"))
        download.head()
        self._etcd_process.send_signal(signal.SIGSTOP)
        proposal.begin("POST /append?region=ap", writes([99]).encode())
        proposal.send(writes([99]).encode())
        self.assertEqual(node.stop(signal.SIGTERM), 0)
        self.assertEqual(upload.reply().status, 503)
        self.assertIn(proposal.reply().status, [503, 504])
        self._etcd_process.send_signal(signal.SIGCONT)
        node.start()
        self.assertEqual(node.queue("eu")["entries"], 10)

    def start_haproxy(self, nodes: list[Node]) -> int:
        """Starts HAProxy with the configuration in the manual, and returns its port."""
        port, manual = free_port(), (ROOT / "Documentation/Replicas.md").read_text()
        ports = iter([port, *(node.port for node in nodes)])
        text = manual.split("```haproxy\n")[1].split("```")[0]
        (self.directory / "haproxy.cfg").write_text(re.sub(r"\S+:700\d", lambda _: f"127.0.0.1:{next(ports)}", text))
        command = [shutil.which("haproxy") or "/usr/sbin/haproxy", "-db", "-f", self.directory / "haproxy.cfg"]
        process = self.enterContext(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        self.addCleanup(process.kill)
        until(lambda: is_listening(port))
        return port

    def test_rolling_restarts_behind_haproxy_fail_no_request(self) -> None:
        nodes, load = [self.replica(name=name) for name in ("r1", "r2", "r3")], Load()
        nodes[0].post("/configure", DEPLOYMENT)
        with load.on(self.start_haproxy(nodes)):
            for node in nodes * int(os.environ.get("HOLDFAST_RESTART_ROUNDS", "1")):
                node.process.terminate()
                self.assert_exits_in_order(node)
                node.start()
                until(lambda node=node: 'route="/append",status="200"' in node.ask("GET", "/metrics").text)
        self.assertEqual(load.failures, [])
        self.assert_queued(nodes[0], load.acknowledged)
