"""holdfast.Receiver on SQLite and on PostgreSQL."""

import contextlib
import json
import logging
import random
import sqlite3
from collections.abc import Iterable
from typing import Any
from unittest import mock

import holdfast
import httpx
import psycopg
import python_apps
import zstandard
from faulty_proxy import FaultyProxy
from harness import DEPLOYMENT, SEED, ProgramTest, free_port, tool, until
from python_apps import record
from python_servers import WebServer, postgres

logging.getLogger("holdfast").addHandler(logging.NullHandler())


def batch(numbers: Iterable[int], base: int = 0, **fields: object) -> bytes:
    common = {"region": "eu", "origin": "us", "incarnation": 1, "kind": "put", "key": "k", "enqueuedAtMs": 0}
    lines = (common | {"position": n, "sequence": base + n, "value": str(n)} | fields for n in numbers)
    return "".join(json.dumps(line) + "\n" for line in lines).encode()


def post(receiver: holdfast.Receiver, body: bytes, **headers: object) -> int:
    named = {name.replace("_", "-"): str(value) for name, value in headers.items()}
    request = httpx.Request("POST", "http://127.0.0.1/", content=body, headers=named)
    return (
        httpx.WSGITransport(lambda environ, start: receiver(environ | {"wsgi.multithread": False}, start))
        .handle_request(request)
        .status_code
    )


class SQLiteTest(ProgramTest):
    server = "gunicorn python_apps:wsgi() --threads 16 --preload"

    def setUp(self) -> None:
        super().setUp()
        self.database = self.empty_database()
        self.observer = self.connect()
        self.observer.execute("CREATE TABLE effects (number INTEGER PRIMARY KEY, value INTEGER)")
        self.app = holdfast.Receiver(self.connect, record)

    def empty_database(self) -> str:
        return str(self.directory / "eu.sqlite")

    def connect(self) -> Any:
        return self.enterContext(contextlib.closing(python_apps.connect(self.database)))

    def column(self, statement: str) -> list[Any]:
        return [row[0] for row in self.observer.execute(statement)]

    def effects(self) -> list[int]:
        return self.column("SELECT value FROM effects ORDER BY number")

    def test_identities_in_any_order_are_applied_once_and_merge_into_one_row(self) -> None:
        numbers = random.Random(SEED).sample(3 * list(range(100)), 300)
        for start in range(0, 300, 20):
            self.assertEqual(post(self.app, batch(numbers[start : start + 20], base=2**63 - 50)), 200)
        self.assertEqual(self.effects(), list(dict.fromkeys(numbers)))
        self.assertEqual(self.column("SELECT count(*) FROM holdfast_applied WHERE origin = 'us'"), [1])

    def test_the_tables_are_bounded_and_a_forgotten_identity_is_refused(self) -> None:
        self.enterContext(mock.patch.multiple("holdfast._tables", RANGES_MAX=20, STREAMS_MAX=3))
        post(self.app, batch(range(0, 100, 2), origin="gaps"))
        for number in range(18):
            post(self.app, batch([1], incarnation=number), holdfast_stream=number, holdfast_epoch=20 - number)
        self.assertEqual([post(self.app, batch([n], origin="gaps")) for n in (58, 60)], [422, 200])
        self.assertEqual([post(self.app, batch([1], incarnation=n)) for n in (1, 2)], [422, 200])
        self.assertEqual(len(self.effects()), 50 + 18)
        self.assertEqual(self.column("SELECT count(*) FROM holdfast_applied WHERE kind = 0"), [20 + 16])
        self.assertEqual(self.column("SELECT stream FROM holdfast_streams ORDER BY 1"), ["15", "16", "17"])
        self.assertEqual(self.column("SELECT last FROM holdfast_applied WHERE origin = ''"), [20])

    def test_a_batch_follows_its_predecessor_in_another_worker(self) -> None:
        other = holdfast.Receiver(self.connect(), record)
        post(self.app, batch([9]), holdfast_stream="before a restore")
        self.assertEqual(post(other, batch([2]), holdfast_stream="s", holdfast_after=1), 425)
        post(self.app, batch([1]), holdfast_stream="s")
        self.assertEqual(post(other, batch([2]), holdfast_stream="s", holdfast_after=1), 200)
        self.assertEqual(self.effects(), [9, 1, 2])

    def test_a_refused_request_applies_nothing(self) -> None:
        app, good = holdfast.Receiver(self.connect, record, token="secret"), batch([1])
        for status, body, headers in [
            (401, good, {"authorization": "Bearer wrong"}),
            (408, good, {"content_length": len(good) + 1}),
            (400, good + b"{", {}),
            (400, good + batch([2], sequence=2.0), {}),
            (400, zstandard.compress(good)[:-1], {"content_encoding": "zstd"}),
            (413, zstandard.compress(good + b"\n" * (32 << 20)), {"content_encoding": "zstd"}),
            (415, good, {"content_encoding": "gzip"}),
            (422, good + batch([2], value="no number"), {}),
        ]:
            self.assertEqual(post(app, body, **{"authorization": "Bearer secret"} | headers), status)
            self.assertEqual(self.effects(), [])
        self.assertEqual(
            post(app, zstandard.compress(good), authorization="Bearer secret", content_encoding="zstd"), 200
        )
        self.assertEqual(self.effects(), [1])

    def test_a_function_that_escapes_the_transaction_gets_no_write_acknowledged(self) -> None:
        def commits(connection: Any, entry: holdfast.Entry) -> None:
            record(connection, entry)
            connection.commit()

        def swallows(connection: Any, entry: holdfast.Entry) -> None:
            with contextlib.suppress(sqlite3.Error, psycopg.Error):
                connection.execute("INSERT OR ROLLBACK INTO effects VALUES (1, 1), (1, 1)")

        def rolls_back(connection: Any, entry: holdfast.Entry) -> None:
            if isinstance(connection, psycopg.Connection):
                raise psycopg.Rollback
            connection.rollback()

        async def is_never_awaited(connection: Any, entry: holdfast.Entry) -> None:
            record(connection, entry)

        for apply in commits, swallows, rolls_back, is_never_awaited:
            self.assertEqual(post(holdfast.Receiver(self.connect, apply), batch([1, 2])), 503, apply)
        busy = self.connect()
        app = holdfast.Receiver(busy, record)
        self.assertEqual(post(app, b""), 200)
        busy.execute("BEGIN")
        self.assertEqual(post(app, batch([1, 2])), 503)
        busy.execute("ROLLBACK")
        self.assertEqual((post(app, batch([1, 2])), self.effects()), (200, [1, 2]))

    def test_a_lost_connection_fails_a_probe_and_is_replaced(self) -> None:
        first = self.connect()
        app = holdfast.Receiver([self.connect(), first].pop, record)
        post(app, batch([1]))
        first.close()
        self.assertEqual([post(app, b""), post(app, batch([1, 2]))], [503, 200])
        self.assertEqual(self.effects(), [1, 2])

    def test_after_a_restore_old_writes_are_skipped_and_new_ones_at_old_positions_are_applied(self) -> None:
        node = self.local()
        node.post("/configure", DEPLOYMENT)
        with holdfast.Client(node.url) as client:
            client.append("eu", holdfast.put("k", "1"))
            tool("backup", node.url, "--to", self.directory / "backup").check_returncode()
            client.append("eu", holdfast.put("k", "2"))
            self.assertEqual(self.app.apply(client.read("eu")), 2)
        tool(
            "restore", self.directory / "backup", "--to", self.directory / "new", "--epoch", 1, "--yes"
        ).check_returncode()
        with holdfast.Client(self.local(name="new").url) as client:
            client.append("eu", holdfast.put("k", "3"))
            self.assertEqual(self.app.apply(client.read("eu")), 1)
        self.assertEqual(self.effects(), [1, 2, 3])

    def test_two_workers_apply_each_write_once_and_in_order_through_faults_and_a_kill(self) -> None:
        port = free_port()
        server = WebServer(self.server, self.directory, port, DATABASE=self.database)
        self.addCleanup(server.stop)
        proxy = self.enterContext(FaultyProxy(port, seed=SEED))
        self.addCleanup(proxy.shutdown)
        until(server.is_listening)
        node = self.local("--region", f"eu={proxy.url}")
        node.post("/configure", DEPLOYMENT)
        node.post("/replay?region=eu", {"batchEntries": 20, "backoffBaseMs": 1, "backoffMaxMs": 20})
        client, values = self.enterContext(holdfast.Client(node.url)), []

        def has_pipelined(count: int) -> bool:
            if node.queue("eu")["entries"] < 300:
                values.extend(range(len(values), len(values) + 300))
                client.append("eu", [holdfast.put("k", str(n)) for n in values[-300:]])
            return proxy.counts["pipelined"] >= count

        until(lambda: has_pipelined(60))
        server.stop()
        server.start()
        until(lambda: node.queue("eu")["entries"] == 0)
        self.assertTrue(self.effects() == values)


class PostgresTest(SQLiteTest):
    server = "uvicorn --factory python_apps:asgi"

    @classmethod
    def setUpClass(cls) -> None:
        cls.settings = cls.enterClassContext(postgres())

    def empty_database(self) -> str:
        with psycopg.connect(self.settings) as connection:
            connection.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
        return self.settings

    def test_a_connection_with_other_settings_commits_durably(self) -> None:
        options = {"row_factory": psycopg.rows.dict_row, "options": "-c synchronous_commit=off"}
        with psycopg.connect(self.database, **options) as connection:
            app = holdfast.Receiver(connection, record)
            post(app, batch([1]), holdfast_stream="s")
            post(app, batch([1, 2]), holdfast_stream="s", holdfast_after=1)
            self.assertEqual(self.effects(), [1, 2])
            self.assertEqual(connection.execute("SHOW synchronous_commit").fetchone(), {"synchronous_commit": "on"})
