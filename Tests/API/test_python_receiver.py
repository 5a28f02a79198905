"""holdfast.Receiver on SQLite and on PostgreSQL."""

import contextlib
import itertools
import json
import logging
import random
import re
import sqlite3
import threading
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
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
from python_servers import WebServer, pgbouncer, postgres

logging.getLogger("holdfast").addHandler(logging.NullHandler())

LINKS = "CREATE TABLE links (id INTEGER PRIMARY KEY, parent INTEGER REFERENCES links DEFERRABLE INITIALLY DEFERRED)"


def batch(numbers: Iterable[int], base: int = 0, **fields: object) -> bytes:
    common = {"region": "eu", "origin": "us", "incarnation": 1, "kind": "put", "key": "k", "enqueuedAtMs": 0}
    lines = (common | {"position": n, "sequence": base + n, "value": str(n)} | fields for n in numbers)
    return "".join(json.dumps(line) + "\n" for line in lines).encode()


def scripts(*values: str, first: int = 1) -> bytes:
    """A batch whose values are SQL statements, for `run_script`."""
    return b"".join(batch([number], value=value) for number, value in enumerate(values, first))


def run_script(handle: Any, entry: holdfast.Entry) -> None:
    execute = handle.cursor().execute if hasattr(handle, "cursor") else handle.connection().exec_driver_sql
    for statement in entry.value.decode().split("; "):
        execute(statement)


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
    # Statements that fail because of their data, and statements that would fail for every write.
    invalid = ("INSERT INTO effects VALUES (1, 1), (1, 1)", "SELECT json('{')", "SELECT abs(-9223372036854775808)")
    unavailable = ("SELECT * FROM missing", "SELEC 1", "PRAGMA query_only = ON; DELETE FROM effects")
    generated = ("TEXT DEFAULT CURRENT_TIMESTAMP", "TEXT DEFAULT (datetime('now'))", "BLOB DEFAULT (randomblob(16))")

    def setUp(self) -> None:
        super().setUp()
        self.database = self.empty_database()
        self.observer = self.connect()
        self.observer.execute("CREATE TABLE effects (number INTEGER PRIMARY KEY, value INTEGER)")
        self.app = holdfast.Receiver(self.connect, record, allow_anonymous=True)

    def empty_database(self) -> str:
        return str(self.directory / "eu.sqlite")

    def connect(self) -> Any:
        return self.enterContext(contextlib.closing(python_apps.connect(self.database)))

    def column(self, statement: str) -> list[Any]:
        return [row[0] for row in self.observer.execute(statement)]

    def effects(self) -> list[int]:
        return self.column("SELECT value FROM effects ORDER BY number")

    def test_a_response_has_a_receipt_and_names_a_confirmed_write_that_is_missing(self) -> None:
        def results(body: bytes, confirmed: str) -> tuple[str | None, str | None]:
            with httpx.Client(transport=httpx.WSGITransport(self.app)) as client:
                response = client.post("http://127.0.0.1/", content=body, headers={"Holdfast-Confirmed": confirmed})
            self.assertEqual(response.status_code, 200)
            return response.headers.get("holdfast-applied"), response.headers.get("holdfast-missing")

        self.assertEqual(results(batch([2, 3]), "us/1/1"), ("eu/3", "us/1/1"))
        self.assertEqual(results(batch([3, 4]), "us/1/3"), ("eu/4", None))
        self.assertEqual(results(b"", "us/1/5"), (None, "us/1/5"))
        self.assertEqual(results(b"", "us/1/2"), (None, None))

    def test_a_second_zstd_frame_is_never_dropped(self) -> None:
        for declares_size, status in (True, 400), (False, 415):
            compress = zstandard.ZstdCompressor(write_content_size=declares_size).compress
            body = compress(batch([1])) + compress(batch([2]))
            self.assertEqual(post(self.app, body, content_encoding="zstd"), status)

    def test_identities_in_any_order_are_applied_once_and_merge_into_one_row(self) -> None:
        numbers = random.Random(SEED).sample(3 * list(range(100)), 300)
        for start in range(0, 300, 20):
            self.assertEqual(post(self.app, batch(numbers[start : start + 20], base=2**63 - 50)), 200)
        self.assertEqual(self.effects(), list(dict.fromkeys(numbers)))
        self.assertEqual(self.column("SELECT count(*) FROM holdfast_applied WHERE origin = 'us'"), [1])

    def test_a_batch_reads_only_the_ranges_near_its_identities(self) -> None:
        draw, expected = random.Random(SEED), {}
        for base in 0, 2**63 - 150, 2**64 - 300:
            for _ in range(40):
                numbers = [min(299, start + n) for start in [draw.randrange(300)] for n in draw.sample(range(12), 6)]
                post(self.app, batch(numbers, base, incarnation=base))
                expected |= {(base, n): n for n in numbers}
        self.assertEqual(self.effects(), list(expected.values()))
        ranges = sum((base, n - 1) not in expected for base, n in expected)
        self.assertEqual(self.column("SELECT count(*) FROM holdfast_applied WHERE kind = 0"), [ranges])
        with mock.patch("holdfast._tables._Applied", wraps=holdfast._tables._Applied) as loaded:
            post(self.app, batch([max(n for base, n in expected if base == 0) + 1], incarnation=0))
        self.assertEqual([len(call.args[0]) for call in loaded.call_args_list], [1])

    def test_the_cause_of_an_error_decides_whether_it_rejects_the_write(self) -> None:
        def fails(connection: Any, entry: holdfast.Entry) -> None:
            try:
                run_script(connection, entry)
            except Exception as error:
                if entry.key == b"plain":
                    raise
                raise (RuntimeError() if entry.key == b"wrapped" else ExceptionGroup("", [error])) from None

        app = holdfast.Receiver(self.connect, fails, allow_anonymous=True)
        for status, statements in (422, self.invalid), (503, self.unavailable):
            for statement in statements:
                statuses = [post(app, batch([1], key=key, value=statement)) for key in ("plain", "wrapped", "group")]
                self.assertEqual(statuses, [status] * 3, statement)
        try:
            raise holdfast.Unavailable("The caller is handling this, so it is not the cause of the next error.")
        except holdfast.Unavailable:
            self.assertEqual(post(self.app, batch([1], value="no number")), 422)

    def test_an_outage_while_a_violation_is_handled_does_not_reject_the_write(self) -> None:
        def fails(connection: Any, entry: holdfast.Entry) -> None:
            try:
                connection.execute(self.invalid[0])
            except (sqlite3.IntegrityError, psycopg.IntegrityError):
                outages[entry.position]()

        outages = [
            (self.directory / "missing").read_text,
            lambda: httpx.HTTPTransport(verify=False).handle_request(httpx.Request("GET", away)),
            lambda: psycopg.connect(host=str(self.directory)),
        ]
        app, away = holdfast.Receiver(self.connect, fails, allow_anonymous=True), f"http://127.0.0.1:{free_port()}"
        self.assertEqual([post(app, batch([n])) for n in range(3)], [503] * 3)

    def test_a_batch_is_accepted_only_if_each_entry_could_commit_alone(self) -> None:
        connection, outcomes = self.connect(), set()
        defer = "SET CONSTRAINTS ALL DEFERRED"
        if isinstance(connection, sqlite3.Connection):
            connection = self.enterContext(contextlib.closing(python_apps.connect(":memory:")))
            connection.execute("PRAGMA foreign_keys = ON")
            defer = "PRAGMA defer_foreign_keys = ON"
        table = LINKS.removesuffix(")") + ", peer INTEGER REFERENCES links DEFERRABLE)"
        # The database itself is the model: each entry runs in a transaction of its own, on a copy of the table.
        for name in "links", "model":
            connection.execute(table.replace("links", name))
        app = holdfast.Receiver(connection, run_script, allow_anonymous=True)
        rows = [f"INSERT INTO links VALUES ({row})" for row in ("1, NULL, NULL", "2, 1, NULL", "3, NULL, 1")]
        for number, (steps, cut) in enumerate(itertools.product(itertools.permutations([*rows, defer]), [1, 2])):
            expected = 200
            try:
                for statement in "BEGIN", *steps[:cut], "COMMIT", "BEGIN", *steps[cut:], "COMMIT":
                    connection.execute(statement.replace("links", "model"))
            except (sqlite3.IntegrityError, psycopg.IntegrityError):
                connection.rollback()
                expected = 422
            values = "; ".join(steps[:cut]), "; ".join(steps[cut:])
            self.assertEqual(post(app, scripts(*values, first=2 * number)), expected, values)
            outcomes.add(expected)
            for name in "links", "model":
                connection.execute(f"DELETE FROM {name}")
        self.assertEqual(outcomes, {200, 422})

    def test_columns_with_generated_values_get_one_warning(self) -> None:
        columns = [f"c{number} {kind}" for number, kind in enumerate(self.generated)]
        self.observer.execute(
            f"CREATE TABLE notes (id INTEGER PRIMARY KEY, due TEXT DEFAULT 'now', {', '.join(columns)})"
        )
        app = holdfast.Receiver(self.connect, record, excluded_columns=["notes.c0"], allow_anonymous=True)
        with self.assertLogs("holdfast") as log:
            self.assertEqual([post(app, batch([n])) for n in (1, 2)], [200, 200])
        self.assertEqual(re.findall(r"\w+\.\w+", str(log.output)), [f"notes.c{n}" for n in range(1, len(columns))])

    def test_an_old_orphan_does_not_reject_a_write(self) -> None:
        is_sqlite = isinstance(self.observer, sqlite3.Connection)
        switch = "PRAGMA foreign_keys = {}" if is_sqlite else "ALTER TABLE links {} TRIGGER ALL"
        off, on = map(switch.format, ("OFF", "ON") if is_sqlite else ("DISABLE", "ENABLE"))
        for statement in LINKS, off, "INSERT INTO links VALUES (1, 9)", on:
            self.observer.execute(statement)
        app = holdfast.Receiver(self.observer, run_script, allow_anonymous=True)
        self.assertEqual(post(app, scripts("INSERT INTO links VALUES (2, 1)", "INSERT INTO links VALUES (3, 2)")), 200)

    def test_a_batch_does_not_wait_for_ever_behind_another_thread(self) -> None:
        self.enterContext(mock.patch("holdfast._applier.LOCK_SECONDS", 0.01))
        entered, release = threading.Event(), threading.Event()
        app = holdfast.Receiver(self.connect, lambda *_: (entered.set(), release.wait(60)), allow_anonymous=True)
        first = self.enterContext(ThreadPoolExecutor()).submit(post, app, batch([1]))
        entered.wait()
        self.assertEqual(post(app, batch([2])), 503)
        release.set()
        self.assertEqual(first.result(), 200)

    def test_a_connection_without_autocommit_is_usable(self) -> None:
        connection = self.connect()
        # sqlite3 has this attribute since Python 3.12.
        if hasattr(connection, "autocommit"):
            connection.autocommit = False
        app = holdfast.Receiver(connection, record, allow_anonymous=True)
        post(app, batch([1]), holdfast_stream="s")
        post(self.app, batch([2]), holdfast_stream="s")
        self.assertEqual(post(app, batch([3]), holdfast_stream="s", holdfast_after=2), 200)
        self.assertEqual(self.effects(), [1, 2, 3])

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
        other = holdfast.Receiver(self.connect(), record, allow_anonymous=True)
        post(self.app, batch([9]), holdfast_stream="before a restore")
        self.assertEqual(post(other, batch([2]), holdfast_stream="s", holdfast_after=1), 425)
        post(self.app, batch([1]), holdfast_stream="s")
        self.assertEqual(post(other, batch([2]), holdfast_stream="s", holdfast_after=1), 200)
        self.assertEqual(self.effects(), [9, 1, 2])

    def test_without_a_token_nobody_is_accepted(self) -> None:
        for headers in {}, {"authorization": "Bearer "}, {"authorization": "Bearer None"}:
            self.assertEqual(post(holdfast.Receiver(self.connect, record), batch([1]), **headers), 401)
        self.assertEqual(self.effects(), [])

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

        def commits_in_sql(connection: Any, entry: holdfast.Entry) -> None:
            record(connection, entry)
            with contextlib.suppress(sqlite3.Error, psycopg.Error):
                connection.execute("COMMIT")
            connection.execute("BEGIN")

        def swallows(connection: Any, entry: holdfast.Entry) -> None:
            with contextlib.suppress(sqlite3.Error, psycopg.Error):
                connection.execute("INSERT OR ROLLBACK INTO effects VALUES (1, 1), (1, 1)")

        def rolls_back(connection: Any, entry: holdfast.Entry) -> None:
            if isinstance(connection, psycopg.Connection):
                raise psycopg.Rollback
            connection.rollback()

        async def is_never_awaited(connection: Any, entry: holdfast.Entry) -> None:
            record(connection, entry)

        for apply in commits, commits_in_sql, swallows, rolls_back, is_never_awaited:
            self.assertEqual(
                post(holdfast.Receiver(self.connect, apply, allow_anonymous=True), batch([1, 2])), 503, apply
            )
        busy = self.connect()
        app = holdfast.Receiver(busy, record, allow_anonymous=True)
        self.assertEqual(post(app, b""), 200)
        busy.execute("BEGIN")
        self.assertEqual(post(app, batch([1, 2])), 503)
        busy.execute("ROLLBACK")
        self.assertEqual((post(app, batch([1, 2])), self.effects()), (200, [1, 2]))

    def test_a_lost_connection_fails_a_probe_and_is_replaced(self) -> None:
        first = self.connect()
        app = holdfast.Receiver([self.connect(), first].pop, record, allow_anonymous=True)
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
    invalid = (
        "INSERT INTO effects VALUES (1, 1), (1, 1)",
        "INSERT INTO effects VALUES (1, true)",
        "SELECT (SELECT generate_series(1, 2))",
        "SELECT 'holdfast_guard'::int",
        "SELECT repeat('x', 2000000000)",
        "DO $$BEGIN RAISE 'connection lost';END$$",
        "DO $$BEGIN RAISE SQLSTATE 'U0001';END$$",
    )
    unavailable = (
        "SELECT * FROM missing",
        "SET TRANSACTION READ ONLY; DELETE FROM effects",
        "SELECT pg_terminate_backend(pg_backend_pid())",
        "DO $$BEGIN RAISE data_corrupted;END$$",
        "DO $$BEGIN RAISE lock_not_available;END$$",
    )
    generated = ("uuid DEFAULT gen_random_uuid()", "date DEFAULT now()")

    @classmethod
    def setUpClass(cls) -> None:
        cls.settings = cls.enterClassContext(postgres())

    def empty_database(self) -> str:
        with psycopg.connect(self.settings) as connection:
            connection.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
        return self.settings

    def test_a_batch_commits_durably_and_leaves_no_setting_behind(self) -> None:
        options = {"row_factory": psycopg.rows.dict_row, "options": "-c synchronous_commit=off -c lock_timeout=7s"}
        names, seen = ["synchronous_commit", "lock_timeout", "idle_in_transaction_session_timeout"], []

        def observe(connection: Any, _: object) -> None:
            seen.append([connection.execute(f"SHOW {name}").fetchone()[name] for name in names])
            connection.execute("RESET ALL")

        with psycopg.connect(self.database, **options) as connection:
            app = holdfast.Receiver(connection, observe, allow_anonymous=True)
            post(app, batch([1]), holdfast_stream="s")
            post(app, batch([1, 2, 3]), holdfast_stream="s", holdfast_after=1)
            observe(connection, None)
        self.assertEqual(seen, [["on", "7s", "30s"]] * 3 + [["off", "7s", "0"]])

    def test_a_tenant_or_a_reset_affects_neither_the_receiver_nor_the_next_entry(self) -> None:
        self.observer.execute("CREATE ROLE tenant")
        tenants = "search_path = tenant", "ROLE tenant", "SESSION AUTHORIZATION tenant"
        changes = [f"SET {scope} {tenant}" for scope in ("LOCAL", "") for tenant in tenants] + ["RESET ALL"]
        insert, count = "INSERT INTO effects SELECT count(*), count(*) FROM effects", 0
        for threshold, encoding in (0, "UTF8"), (1, "UTF8"), (None, "SQL_ASCII"):
            connection = psycopg.connect(self.database, prepare_threshold=threshold, client_encoding=encoding)
            app = holdfast.Receiver(
                self.enterContext(connection), run_script, tenant_scope="entry", allow_anonymous=True
            )
            for change in *changes, "CLOSE ALL":
                body = scripts(change, f"{insert}; {change}", first=2 * count)
                self.assertEqual(post(app, body, holdfast_stream="s"), 200, (threshold, change))
                count += 1
        for change in *changes, "ROLLBACK AND CHAIN":
            self.assertEqual(post(app, scripts(change, f"{insert}; COMMIT", first=2 * count)), 503, change)
        self.assertEqual(self.effects(), list(range(count)))
        # Even a commit that gets past the guard does not make the rest of its batch count as applied.
        self.assertEqual([post(app, scripts("CLOSE ALL; COMMIT", insert, first=2 * count)) for _ in "12"], [503] * 2)

    def test_a_batch_fails_if_a_signal_handler_closes_the_receiver_before_the_commit(self) -> None:
        with mock.patch("holdfast._tables.advance_stream", lambda *_: self.app.close()):
            self.assertEqual((post(self.app, batch([1]), holdfast_stream="s"), self.effects()), (503, []))

    def test_a_batch_that_draws_from_a_sequence_is_refused_until_the_advice_is_followed(self) -> None:
        app, excluded = holdfast.Receiver(self.connect, run_script, allow_anonymous=True), []
        self.assertEqual(post(app, scripts("SELECT")), 200)
        self.observer.execute("""
            CREATE TABLE notes (id serial); CREATE TABLE "Tags" (id int GENERATED ALWAYS AS IDENTITY);
            CREATE SEQUENCE tickets
        """)
        for number, (script, name) in enumerate(
            [
                ("INSERT INTO notes DEFAULT VALUES", "notes.id"),
                ('INSERT INTO "Tags" DEFAULT VALUES', '"Tags".id'),
                ("SAVEPOINT s; SELECT nextval('tickets'); ROLLBACK TO s", "tickets"),
            ],
            1,
        ):
            body = scripts(f"INSERT INTO effects VALUES ({number}, {number})", script, first=2 * number)
            with httpx.Client(transport=httpx.WSGITransport(app)) as client:
                response = client.post("http://127.0.0.1/", content=body)
            self.assertEqual((response.status_code, self.effects()), (503, list(range(1, number))), script)
            self.assertIn(f"excluded_columns={[name]}", response.text)
            excluded.append(name)
            app = holdfast.Receiver(self.connect, run_script, excluded_columns=excluded, allow_anonymous=True)
            self.assertEqual(post(app, body), 200)
        with self.assertRaisesRegex(TypeError, "list of names"):
            holdfast.Receiver(self.connect, run_script, excluded_columns="notes.id", allow_anonymous=True)

    def test_explicit_ids_migrations_other_sessions_and_the_tables_of_django_may_involve_a_sequence(self) -> None:
        app, tables = (
            holdfast.Receiver(self.connect, run_script, allow_anonymous=True),
            ["django_migrations", "auth_user", "auth_user_groups"],
        )
        entries = [
            "; ".join(f"CREATE TABLE {table} (id serial)" for table in [*tables, "notes", "auth_token"]),
            "; ".join(f"INSERT INTO {table} DEFAULT VALUES" for table in tables),
            "TRUNCATE notes RESTART IDENTITY",
            "ALTER SEQUENCE notes_id_seq INCREMENT 2",
            "CREATE TEMPORARY TABLE scratch (id serial)",
            "INSERT INTO scratch DEFAULT VALUES",
        ]
        for number, entry in enumerate(entries):
            self.assertEqual(post(app, scripts(entry, first=number)), 200, entry)
        with self.observer.transaction():
            self.observer.execute("INSERT INTO notes DEFAULT VALUES")
            self.assertEqual(post(app, scripts("INSERT INTO notes VALUES (7)", first=10)), 200)
        self.assertEqual(post(app, scripts("INSERT INTO auth_token DEFAULT VALUES", first=11)), 503)

    def test_a_locked_table_with_a_generated_key_does_not_fail_the_first_batch(self) -> None:
        self.observer.execute("CREATE TABLE notes (id serial, added date DEFAULT now())")
        with self.observer.transaction():
            self.observer.execute("LOCK notes")
            self.assertEqual(post(self.app, batch([1])), 200)

    def test_a_frozen_worker_makes_the_others_fail_and_then_loses_its_lock(self) -> None:
        entered, release, threads = threading.Event(), threading.Event(), self.enterContext(ThreadPoolExecutor())
        self.addCleanup(release.set)
        frozen = holdfast.Receiver(
            self.connect, lambda *call: (record(*call), entered.set(), release.wait()), allow_anonymous=True
        )
        self.enterContext(mock.patch.multiple("holdfast._postgres", LOCK_SECONDS=0.01, IDLE_SECONDS=2))
        first, statuses = threads.submit(post, frozen, batch([1])), []
        entered.wait()
        until(lambda: statuses.append(post(self.app, batch([1]))) or statuses[-1] == 200)
        release.set()
        self.assertEqual((statuses[0], first.result(), self.effects()), (503, 503, [1]))

    def test_receivers_share_a_session_of_a_pooler(self) -> None:
        pooled = self.enterContext(pgbouncer(self.database))

        def connect() -> Any:
            return self.enterContext(contextlib.closing(psycopg.connect(pooled, prepare_threshold=0)))

        def apply(connection: Any, entry: holdfast.Entry) -> None:
            connection.execute("INSERT INTO effects VALUES (%s, %s)", [entry.position, entry.position])

        apps = [holdfast.Receiver(connect, apply, allow_anonymous=True) for _ in range(2)]
        self.assertEqual([post(apps[n % 2], batch([n]), holdfast_stream="s") for n in range(16)], [200] * 16)
        self.assertEqual(self.effects(), list(range(16)))
