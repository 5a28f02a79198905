"""holdfast.Client against real nodes."""

import ctypes
import dataclasses
import io
import multiprocessing
import os
import pickle
import shutil
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, IncompleteRead
from unittest import mock

import holdfast
from harness import DEPLOYMENT, PROGRAMS, ROOT, ProgramTest, free_port, tool
from reverse_proxy import Reply, ReverseProxy

WRITE = holdfast.put("k", "v")


class ClientTest(ProgramTest):
    def setUp(self) -> None:
        super().setUp()
        self.node = self.local()
        self.node.post("/configure", DEPLOYMENT)
        self.client = self.connect(self.node.url)

    def connect(self, *urls: str, **options: object) -> holdfast.Client:
        return self.enterContext(holdfast.Client(urls, **options))

    def lossy_proxy(self, reply: Reply, then: str = "/heartbeat?region=us") -> str:
        """The URL of a proxy that forwards each request, but replaces its response."""

        def intercept(path: str, body: bytes) -> Reply:
            self.node.post(path, body.decode())
            self.node.post(then)
            return reply

        proxy = self.enterContext(ReverseProxy())
        proxy.intercept = intercept
        return proxy.url

    def test_every_field_of_a_write_is_read_back(self) -> None:
        identity = holdfast.Identity("us", 2**53 + 1, 2**63 + 1)
        writes = [
            holdfast.put('blå\u2028"\r\n', "", identity=identity, timestamp_ms=0, clock=b"\0\xff"),
            holdfast.put(b"\xff", bytes(range(256))),
            holdfast.delete("gone"),
        ]
        receipts = self.client.append(["eu", "ap"], iter(writes))
        self.assertEqual({(each.region, each.accepted, each.first) for each in receipts}, {("eu", 3, 1), ("ap", 3, 1)})
        self.assertEqual(self.client.append("eu", writes[0])[0].duplicates, [0])
        entries = []
        while batch := self.client.read("eu", limit=2):
            entries += batch
            self.assertTrue(batch.acknowledge() and batch.acknowledge())
        for name in "kind", "key", "value", "timestamp_ms", "clock":
            self.assertEqual([getattr(each, name) for each in entries], [getattr(each, name) for each in writes])
        self.assertEqual(entries[0].identity, identity)
        self.assertEqual(self.client.primary(), ("us", 1))

    def test_a_late_write_of_an_outbox_is_relayed_only_if_it_commutes(self) -> None:
        def relay(sequence: int, **options: bool) -> list[int]:
            write = holdfast.put("k", "v", identity=holdfast.Identity("us", 1, sequence))
            return [each.accepted for each in self.client.relay("us", [write], **options)]

        self.assertRaises(TypeError, self.client.relay, "us", [WRITE])
        self.assertEqual(relay(1), [1, 1])
        self.node.post("/fail?region=us&to=eu")
        self.assertEqual([relay(2), relay(3, commutes=True)], [[0, 0], [1, 1]])
        self.assertEqual(self.node.queue("us")["dead"], 1)

    def test_an_append_is_queued_once_past_dead_frozen_and_lossy_replicas(self) -> None:
        frozen = self.local(name="frozen")
        frozen.process.send_signal(signal.SIGSTOP)
        lossy = [self.lossy_proxy(reply) for reply in [(503, {}, b""), (200, {}, b"<html>"), (200, {}, b"{}")]]
        client = self.connect(f"http://127.0.0.1:{free_port()}", frozen.url, *lossy, self.node.url)
        self.assertEqual(client.append("eu", WRITE)[0].duplicates, [0])
        self.assertEqual(client.append("eu", WRITE)[0].first, 2)

    def test_responses_are_read_in_each_form_that_a_proxy_can_give_them(self) -> None:
        body = b'{"actingPrimary":"us","epoch":%d}'
        forms = [
            b"HTTP/1.1 200 OK\r\nContent-Length: 32\r\n\r\n" + body,
            b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 32\r\n\r\n" + body,
            b"HTTP/1.1 200 OK\nTransfer-Encoding: chunked\n\n20\r\n" + body + b"\r\n0\r\n\r\n",
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n20\r\n" + body + b"\r\n0\r\n\r\n",
            b"HTTP/1.1 200\r\ntransfer-encoding:Chunked\r\n\r\n1;a=b\r\n \r\n20\r\n" + body + b"\r\n0\r\nA: b\r\n\r\n",
            b"HTTP/1.0 200 OK\r\n\r\n" + body,
        ]
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        listener.settimeout(60)

        def respond() -> None:
            for epoch in 1, 2:
                with listener.accept()[0] as connection:
                    for form in forms:
                        connection.recv(1000)
                        connection.sendall(form % epoch)

        self.enterContext(ThreadPoolExecutor()).submit(respond)
        self.enterContext(mock.patch("holdfast._transport.FIRST_ATTEMPT_SECONDS", 30))
        client = self.connect(f"http://127.0.0.1:{listener.getsockname()[1]}")
        self.assertEqual([client.primary().epoch for _ in 2 * forms], [1] * 6 + [2] * 6)
        # The head is known by now, which must not hide that the body is truncated.
        truncated = io.BufferedReader(io.BytesIO((forms[0] % 1)[:-1]))
        self.assertRaises(IncompleteRead, holdfast._messages.read_response, truncated)

    def test_a_library_that_adds_headers_in_http_client_does_not_affect_an_append(self) -> None:
        end_headers = HTTPConnection.endheaders

        def traced(connection: HTTPConnection, *arguments: object, **options: object) -> None:
            connection.putheader("traceparent", "00")
            end_headers(connection, *arguments, **options)

        with mock.patch.object(HTTPConnection, "endheaders", traced):
            self.assertEqual(self.client.append("eu", WRITE)[0].accepted, 1)

    def test_a_refusal_after_a_lost_response_leaves_the_outcome_unknown(self) -> None:
        proxy = self.lossy_proxy((503, {}, b""), then="/fail?region=us&to=ap&force=true")
        with self.assertRaises(holdfast.OutcomeUnknown) as raised:
            self.connect(proxy, self.node.url).append("eu", WRITE, epoch=1)
        error = pickle.loads(pickle.dumps(raised.exception))
        self.assertEqual(self.client.append("eu", error.writes)[0].duplicates, [0])

    def test_an_unknown_outcome_is_retryable_only_with_the_callers_identities(self) -> None:
        self.node.process.send_signal(signal.SIGSTOP)
        for identity in None, holdfast.Identity("us", 1, 1):
            with self.assertRaises(holdfast.OutcomeUnknown) as raised:
                self.connect(self.node.url, timeout=0.2).append("eu", holdfast.put("k", "v", identity=identity))
            self.assertEqual(raised.exception.retryable, identity is not None)

    def test_other_errors_queue_nothing_and_say_whether_to_retry(self) -> None:
        self.node.post("/limits?region=ap", {"entries": 1})
        away = self.connect(f"http://127.0.0.1:{free_port()}", timeout=0.1)
        for kind, retryable, call in [
            (holdfast.Rejected, False, lambda: self.client.append(["eu", "mars"], WRITE)),
            (holdfast.Rejected, False, lambda: self.client.append("eu&region=ap", WRITE)),
            (holdfast.StaleEpoch, False, lambda: self.client.append("eu", WRITE, epoch=0)),
            (holdfast.Full, True, lambda: self.client.append(["eu", "ap"], [WRITE, WRITE])),
            (holdfast.Unavailable, True, lambda: away.append("eu", WRITE)),
        ]:
            with self.assertRaises(holdfast.Error) as raised:
                call()
            self.assertEqual((type(raised.exception), raised.exception.retryable), (kind, retryable))
        self.assertFalse(self.client.read("eu"))

    def test_a_malformed_url_is_refused_before_the_other_replicas_fail(self) -> None:
        for url in "", self.node.url.removeprefix("http://"), self.node.url + "x", f"{self.node.url},{self.node.url}":
            self.assertRaises(ValueError, holdfast.Client, [self.node.url, url])

    def test_identities_are_unique_and_without_gaps_across_threads_clients_and_forks(self) -> None:
        clients = [self.client, self.connect(self.node.url)]
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(lambda n: clients[n % 2].append("ap" if n % 3 else "eu", WRITE), range(60)))
        self.assertEqual(sorted(each.identity.sequence for each in self.client.read("eu")), list(range(1, 21)))
        for _ in range(2):
            child = multiprocessing.get_context("fork").Process(target=self.client.append, args=["eu", WRITE])
            child.start()
            child.join()
        # Like uWSGI, this forks without running Python's hooks.
        if (process := ctypes.PyDLL(None).fork()) == 0:
            try:
                self.client.append("eu", WRITE)
            finally:
                os._exit(0)
        os.waitpid(process, 0)
        self.client.append("eu", WRITE)
        self.assertEqual(len(self.client.read("eu")), 24)

    def test_refused_appends_leave_no_gaps(self) -> None:
        self.node.post("/limits?region=eu", {"entries": 30})
        self.assertRaises(holdfast.StaleEpoch, self.client.append, "eu", WRITE, epoch=0)
        invalid = WRITE._replace(identity=holdfast.Identity("no spaces", 1, 1))
        for _ in range(3):
            for writes, epoch in ([WRITE] * 31, None), ([WRITE], 0), ([WRITE, invalid], None):
                self.assertRaises(holdfast.Error, self.client.append, "eu", writes, epoch=epoch)
                self.client.append("eu", WRITE)
        self.assertEqual([each.identity.sequence for each in self.client.read("eu")], list(range(2, 11)))

    def test_a_proxy_that_repeats_a_request_cannot_make_the_next_write_a_duplicate(self) -> None:
        def repeat_after_a_failover(path: str, body: bytes) -> Reply:
            self.node.post(path, body.decode())
            proxy.intercept = lambda *_: None
            self.node.post("/fail?region=us&to=ap&force=true")
            response = self.node.ask("POST", path, body.decode())
            return response.status, {}, response.text.encode()

        proxy = self.enterContext(ReverseProxy(self.node.port))
        proxy.intercept, client = repeat_after_a_failover, self.connect(proxy.url)
        self.assertRaises(holdfast.StaleEpoch, client.append, "eu", WRITE, epoch=1)
        self.assertEqual(client.append("eu", WRITE, epoch=2)[0].accepted, 1)

    def test_a_connection_that_the_node_has_closed_leaves_no_outcome_unknown(self) -> None:
        client = self.connect(self.node.url, timeout=0.5)
        client.append("eu", WRITE)
        self.node.stop()
        self.assertRaises(holdfast.Unavailable, client.append, "eu", WRITE)

    def test_the_package_has_its_version_and_refuses_a_string_as_a_database(self) -> None:
        self.assertIn(holdfast.__version__, tool("--version").stdout)
        self.assertRaisesRegex(TypeError, "DjangoDatabase", holdfast.Receiver, "default", print)
        program = (
            "import holdfast, sqlite3\nholdfast.Receiver(sqlite3.connect(''), print)\nholdfast.Receiver('', print)"
        )
        words = [sys.executable, "-m", "mypy", "--strict", "--cache-dir", ROOT / ".build/mypy", "-c", program]
        report = subprocess.run(words, capture_output=True, text=True, check=False).stdout
        self.assertRegex(report, r"\A<string>:3: error: .*\[arg-type\]\nFound 1 error")

    def test_a_batch_from_before_a_restore_acknowledges_no_new_write(self) -> None:
        tool("backup", self.node.url, "--to", self.directory / "backup").check_returncode()
        self.client.append("eu", WRITE)
        old = self.client.read("eu")
        self.node.stop()
        self.node.directory.rename(self.directory / "lost")
        tool(
            "restore", self.directory / "backup", "--to", self.node.directory, "--epoch", 1, "--yes"
        ).check_returncode()
        self.node.start()
        self.client.append("eu", holdfast.put("new", "v"))
        self.assertFalse(old.acknowledge())
        self.assertEqual([each.key for each in self.client.read("eu")], [b"new"])

    def batch_from_before_a_rollback(self) -> holdfast.Batch:
        """Reads a write, and then replaces the store by a copy from before that write, which has the same epoch."""
        self.node.stop()
        copy = shutil.copytree(self.node.directory, self.directory / "copy", ignore=shutil.ignore_patterns("*.sock"))
        self.node.start()
        self.client.append("eu", WRITE)
        batch = self.client.read("eu")
        self.node.stop()
        shutil.rmtree(self.node.directory)
        copy.rename(self.node.directory)
        self.node.start()
        return batch

    def test_a_batch_from_before_a_rollback_acknowledges_no_new_write(self) -> None:
        old = self.batch_from_before_a_rollback()
        self.client.append("eu", holdfast.put("new", "v"))
        self.assertFalse(old.acknowledge())
        self.assertTrue(self.client.read("eu").acknowledge())

    def test_a_write_that_arrives_just_after_a_refused_acknowledgement_stays_queued(self) -> None:
        def append_before_responding(path: str, _body: bytes) -> Reply:
            response = self.node.ask("POST", path)
            proxy.intercept = lambda *_: None
            self.client.append("eu", holdfast.put("new", "v"))
            return response.status, {}, response.text.encode()

        proxy = self.enterContext(ReverseProxy(self.node.port))
        proxy.intercept = append_before_responding
        old = dataclasses.replace(self.batch_from_before_a_rollback(), _transport=self.connect(proxy.url)._transport)
        self.assertFalse(old.acknowledge())
        self.assertEqual([(each.position, each.key) for each in self.client.read("eu")], [(1, b"new")])

    def test_tls_with_a_client_certificate_and_a_token(self) -> None:
        signed = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
        for name, more in ("ca", ""), ("stranger", ""), ("node", signed), ("client", signed):
            command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN={name} "
            command += f"-keyout {name}.key -out {name}.pem {more}"
            subprocess.run(command.split(), cwd=self.directory, check=True, capture_output=True)
        token = "0123456789abcdef"
        (self.directory / "tokens").write_text(f"write {token}\n")
        self.node.stop()
        options = "--http-certificate node.pem --http-key node.key --http-clients ca.pem --http-tokens tokens"
        words = [PROGRAMS / "holdfast-node", "local", "--listen", f"127.0.0.1:{self.node.port}", *options.split()]
        self.node.process = subprocess.Popen(words, cwd=self.directory, stderr=subprocess.DEVNULL)
        url, names = (
            f"https://127.0.0.1:{self.node.port}",
            {"authority": "ca.pem", "certificate": "client.pem", "key": "client.key"},
        )
        right = {option: self.directory / name for option, name in names.items()} | {"token": f"\ufeff{token}\r\n"}
        self.connect(url, **right).append("eu", WRITE)
        stranger = {"certificate": self.directory / "stranger.pem", "key": self.directory / "stranger.key"}
        for wrong in {"token": token[::-1]}, {"authority": None}, {"certificate": None, "key": None}, stranger:
            for writes in [WRITE], [holdfast.put("k", bytes(500_000))] * 8:
                self.assertRaises(holdfast.Unauthorized, self.connect(url, **right | wrong).append, "eu", writes)
        self.assertEqual(len(self.connect(url, **right).read("eu")), 1)
