"""Delivery by HTTP with growing batches, compression and pipelining. HOLDFAST_THOROUGH=1 runs 300 fault rounds."""

import contextlib
import http.server
import json
import os
import random
import socket
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Callable
from typing import NamedTuple

import zstandard
from faulty_proxy import FaultyProxy
from harness import PROGRAMS, ROOT, SEED, THOROUGH, ProgramTest, free_port, tool, until, writes

ROUNDS = 300 if THOROUGH else 20
ANNOUNCEMENTS = {"Accept-Encoding": "zstd", "Holdfast-Window": "8"}


class Batch(NamedTuple):
    positions: list[int]
    size: int
    is_compressed: bool
    is_pipelined: bool


class ScriptedReceiver(http.server.ThreadingHTTPServer):
    """Responds with the status and the headers that `judge` returns; without a status, it never responds."""

    def __init__(self, judge: Callable[[Batch], tuple[int | None, dict[str, str]]]) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.judge, self.url = judge, f"http://127.0.0.1:{self.server_port}/writes"
        self.accepted: list[Batch] = []
        self.failed: list[Batch] = []
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()


class _Handler(http.server.BaseHTTPRequestHandler):
    server: ScriptedReceiver

    def do_POST(self) -> None:
        body, is_compressed = self.rfile.read(int(self.headers["Content-Length"])), "Content-Encoding" in self.headers
        lines = (zstandard.decompress(body) if is_compressed else body).splitlines()
        positions = [json.loads(line)["position"] for line in lines]
        batch = Batch(positions, len(body), is_compressed, "Holdfast-After" in self.headers)
        status, headers = self.server.judge(batch)
        (self.server.accepted if status == 200 else self.server.failed).append(batch)
        if status is None:
            self.rfile.read(1)
            return
        self.send_response_only(status)
        for name, value in (headers | {"Content-Length": "0"}).items():
            self.send_header(name, value)
        self.end_headers()


class DeliveryTest(ProgramTest):
    def setUp(self) -> None:
        super().setUp()
        self.store = self.directory / "store"
        self.run_tool("init", self.store, "--local", "us", "--regions", "us,eu")
        # Any attempt that is counted against an entry makes it a dead letter.
        self.configure("--attempts-max", 1, "--exhausted", "park", "--backoff-base", "1ms", "--backoff-max", "20ms")

    def run_tool(self, *words: object, stdin: str = "") -> str:
        outcome = tool(*words, stdin=stdin)
        self.assertEqual(outcome.returncode, 0, outcome.stderr)
        return outcome.stdout

    def configure(self, *options: object) -> None:
        self.run_tool("region", "replay", self.store, "eu", *options)

    def start(self, *command: object) -> subprocess.Popen[bytes]:
        with open(self.directory / "log", "ab") as log:
            process = subprocess.Popen([*map(str, command)], env=os.environ | {"no_proxy": "*"}, stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def drain(self, judge: Callable[[Batch], tuple[int | None, dict[str, str]]], count: int = 6000) -> ScriptedReceiver:
        """Delivers new writes, and checks that the receiver has accepted each one first after all earlier ones."""
        receiver = self.enterContext(ScriptedReceiver(judge))
        self.addCleanup(receiver.shutdown)
        self.run_tool("append", self.store, "--region", "eu", stdin=writes(range(1, count + 1)))
        self.run_tool("replay", self.store, "--region", "eu", "--once", "--post", receiver.url)
        accepted = dict.fromkeys(position for batch in receiver.accepted for position in batch.positions)
        self.assertEqual(list(accepted), list(range(1, count + 1)))
        return receiver

    def test_a_receiver_that_announces_nothing_gets_larger_plain_batches_one_at_a_time(self) -> None:
        batches = self.drain(lambda _: (200, {})).accepted
        self.assertGreater(max(len(batch.positions) for batch in batches), 256)
        self.assertFalse(any(batch.is_compressed or batch.is_pipelined for batch in batches))

    def test_a_batch_size_that_the_user_has_set_is_kept(self) -> None:
        self.configure("--batch-entries", 300)
        self.assertEqual(max(len(batch.positions) for batch in self.drain(lambda _: (200, {})).accepted), 300)

    def test_a_body_limit_is_found_with_few_requests(self) -> None:
        receiver = self.drain(lambda batch: (413 if batch.size > 30_000 else 200, {}))
        self.assertIn(len(receiver.failed), range(1, 6))
        self.assertGreater(max(batch.size for batch in receiver.accepted), 25_000)

    def test_a_firewall_that_denies_grown_batches_sees_few_of_them(self) -> None:
        receiver = self.drain(lambda batch: (403 if batch.size > 60_000 else 200, {}))
        self.assertIn(len(receiver.failed), range(1, 10))

    def test_a_firewall_that_denies_even_the_first_batch_gets_smaller_ones(self) -> None:
        receiver = self.drain(lambda batch: (406 if batch.size > 1000 else 200, {}), count=300)
        self.assertIn(len(receiver.failed), range(1, 15))

    def test_a_firewall_that_denies_zstd_gets_plain_batches(self) -> None:
        receiver = self.drain(lambda batch: (403, {}) if batch.is_compressed else (200, {"Accept-Encoding": "zstd"}))
        self.assertIn(len(receiver.failed), range(1, 25))

    def test_batches_grow_again_after_an_expired_token(self) -> None:
        statuses = iter([200] * 3 + [403] * 12)
        receiver = self.drain(lambda batch: (next(statuses, 200) if batch.positions else 200, {}))
        self.assertLess(sum(bool(batch.positions) for batch in receiver.accepted), 40)

    def check_that_a_large_write_is_named(self, status: int | None, cause: str) -> None:
        receiver = self.enterContext(ScriptedReceiver(lambda batch: (status if batch.size > 50_000 else 200, {})))
        self.addCleanup(receiver.shutdown)
        self.run_tool("append", self.store, "--region", "eu", stdin=writes([1], value="v" * 99_998) + writes([2]))
        node = self.local("--region", f"eu={receiver.url}", name="store", wrapper=["env", "no_proxy=*"])
        for report in (node.problems, lambda: tool("doctor", node.url, "--format", "jsonl").stdout):
            until(lambda report=report: receiver.url in (text := report()) or "no response" in text)
            self.assertRegex(report(), f"position 1 has 100000 bytes.*{cause}")

    def test_a_write_that_is_too_large_for_the_timeout_is_named(self) -> None:
        self.configure("--timeout", "200ms")
        self.check_that_a_large_write_is_named(None, "--timeout")

    def test_a_write_that_is_too_large_for_a_firewall_is_named(self) -> None:
        self.check_that_a_large_write_is_named(403, "firewall")

    def test_a_receiver_that_fails_above_256_writes_causes_no_dead_letter(self) -> None:
        self.assertTrue(self.drain(lambda batch: (500 if len(batch.positions) > 256 else 200, {})).failed)

    def test_a_receiver_that_hangs_above_256_writes_causes_no_dead_letter(self) -> None:
        self.configure("--timeout", "2s")
        self.assertTrue(self.drain(lambda batch: (None if len(batch.positions) > 256 else 200, {})).failed)

    def test_a_proxy_that_refuses_zstd_gets_plain_batches(self) -> None:
        self.assertTrue(self.drain(lambda batch: (415, {}) if batch.is_compressed else (200, ANNOUNCEMENTS)).failed)

    def test_a_compressed_batch_is_sent_again_if_an_older_receiver_has_responded(self) -> None:
        receiver = self.drain(lambda batch: (200, {} if batch.is_compressed else {"Accept-Encoding": "zstd"}))
        self.assertTrue(any(batch.is_compressed for batch in receiver.accepted))
        plain = [position for batch in receiver.accepted if not batch.is_compressed for position in batch.positions]
        self.assertEqual(plain, list(range(1, 6001)))

    def test_every_write_is_applied_once_and_in_order_through_faults_and_kills(self) -> None:
        seeded, port, path = random.Random(SEED + 1), free_port(), self.directory / "eu.sqlite"
        proxy = self.enterContext(FaultyProxy(port, seed=SEED + 2))
        self.addCleanup(proxy.shutdown)
        (headers := self.directory / "headers").write_text("Authorization: Bearer secret")
        post = ["--post", proxy.url, "--headers", headers]

        def is_listening() -> bool:
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        def start_receiver() -> subprocess.Popen[bytes]:
            process = self.start(
                "env", "RECEIVER_TOKEN=secret", sys.executable, ROOT / "Examples/Python/receiver.py", path, port
            )
            until(is_listening)
            return process

        receiver = start_receiver()
        database = self.enterContext(contextlib.closing(sqlite3.connect(path, timeout=30)))
        database.executescript("""
            CREATE TABLE effects (value BLOB);
            CREATE TRIGGER effect AFTER INSERT ON data BEGIN INSERT INTO effects VALUES (new.value); END;
        """)
        values: list[bytes] = []

        def wait_for_batches() -> None:
            enough = proxy.counts["pipelined"] + seeded.randint(3, 25)
            applied = "SELECT coalesce(max(rowid), 0) FROM effects"
            until(lambda: proxy.counts["pipelined"] >= enough or database.execute(applied).fetchone()[0] >= len(values))

        for number in range(ROUNDS):
            new = range(len(values) + 1, len(values) + 1001)
            values += [str(n).encode() for n in new]
            lines = "".join(writes([n], key=f"k{n % 7}", value=str(n)) for n in new)
            self.run_tool("append", self.store, "--region", "eu", stdin=lines)
            self.configure("--batch-entries", seeded.choice([7, 20, 50, 256]))
            if number % 2:
                listen = f"127.0.0.1:{free_port()}"
                sender = self.start(
                    PROGRAMS / "holdfast-node",
                    self.store,
                    "--listen",
                    listen,
                    "--region",
                    f"eu={proxy.url}",
                    f"--region-headers=eu={headers}",
                )
            else:
                sender = self.start(PROGRAMS / "holdfast", "replay", self.store, "--region", "eu", *post)
            wait_for_batches()
            if seeded.random() < 0.5:
                receiver.kill()
                receiver.wait()
                receiver = start_receiver()
                wait_for_batches()
            sender.kill()
            sender.wait()
        proxy.is_faulty = False
        self.run_tool("replay", self.store, "--region", "eu", "--once", *post)
        self.assertTrue([value for (value,) in database.execute("SELECT value FROM effects ORDER BY rowid")] == values)
        self.assertEqual({value for (value,) in database.execute("SELECT value FROM data")}, set(values[-7:]))
        self.assertGreater(proxy.counts["pipelined"], 3 * ROUNDS, proxy.counts)
        print(ROUNDS, "rounds,", len(values), "writes:", dict(proxy.counts))
