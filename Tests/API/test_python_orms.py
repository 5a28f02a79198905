"""holdfast.Receiver with SQLAlchemy and with Django, on SQLite and on PostgreSQL."""

import contextlib
import functools
import multiprocessing
import re
import subprocess
import sys
import tempfile
import textwrap
import unittest
from collections.abc import Callable, Iterator
from typing import Any

import django
import holdfast
import httpx
import python_apps
import sqlalchemy
from django.db import connections, models, transaction
from django.test import override_settings
from harness import ROOT
from python_servers import postgres
from sqlalchemy import orm
from test_python_receiver import LINKS, batch, post, run_script, scripts

DATABASES: dict[str, str] = {}
SCHEMA = "CREATE TABLE effects (number INTEGER PRIMARY KEY, value INTEGER UNIQUE CHECK (value > 0))"


def setUpModule() -> None:
    global DjangoEffect
    DATABASES["sqlite"] = f"{unittest.enterModuleContext(tempfile.TemporaryDirectory())}/eu.sqlite"
    DATABASES["postgres"] = unittest.enterModuleContext(postgres())
    aliases = {name: python_apps.django_settings(database) for name, database in DATABASES.items()}
    aliases["manual"] = aliases["postgres"] | {"AUTOCOMMIT": False}
    aliases |= {name: dict(aliases["postgres"]) for name in ("default", "replica")}
    django.conf.settings.configure(DATABASES=aliases)
    django.setup()

    class DjangoEffect(models.Model):
        number, value = models.IntegerField(primary_key=True), models.IntegerField()

        class Meta:
            app_label, db_table = "test", "effects"


class Base(orm.DeclarativeBase):
    pass


class Effect(Base):
    __tablename__ = "effects"
    number: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    value: orm.Mapped[int]


def enforce_foreign_keys(connection: Any, _: object) -> None:
    # The pragma has no effect in a transaction, which a connection with autocommit=False always has.
    pragma = "PRAGMA foreign_keys = ON"
    connection.executescript(f"COMMIT; {pragma}; BEGIN" if connection.in_transaction else pragma)


def output_of(program: str) -> str:
    """Runs a program in a process of its own, and returns its output together with its errors."""
    command = [sys.executable, "-B", "-c", textwrap.dedent(program)]
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True, "timeout": 120}
    return subprocess.run(command, check=False, **options).stdout


class ORMChecks:
    """A subclass has `setups`, which yields the name of a database and the receiver's argument for it."""

    def for_each_setup(self, check: Callable[[Any], None]) -> None:
        for name, source in self.setups():
            self.database = DATABASES[name]
            with self.subTest(source=source), contextlib.closing(python_apps.connect(self.database)) as self.observer:
                for table in "effects", "links", "holdfast_applied", "holdfast_streams":
                    self.observer.execute(f"DROP TABLE IF EXISTS {table}")
                self.observer.execute(SCHEMA)
                try:
                    check(source)
                finally:
                    self.doCleanups()

    def receiver(self, source: object, apply: Callable[..., object], **options: Any) -> holdfast.Receiver:
        return self.enterContext(contextlib.closing(holdfast.Receiver(source, apply, **options, allow_anonymous=True)))

    def refusal(self, app: holdfast.Receiver, body: bytes) -> str:
        with httpx.Client(transport=httpx.WSGITransport(app)) as client:
            response = client.post("http://127.0.0.1/", content=body)
        self.assertEqual(response.status_code, 503)
        return response.text

    def effects(self) -> list[int]:
        return [value for (value,) in self.observer.execute("SELECT value FROM effects ORDER BY number")]

    def test_a_batch_commits_with_its_identities_or_not_at_all(self) -> None:
        def check(source: object) -> None:
            app, invalid = self.receiver(source, self.record), batch([3], value="-3")
            with self.assertNoLogs("holdfast"):
                self.assertEqual(post(app, batch([1]), holdfast_stream="s"), 200)
            self.assertEqual((post(app, batch([2]) + invalid), self.effects()), (422, [1]))
            self.assertEqual(post(app, batch([1, 2, 3]), holdfast_stream="s", holdfast_after=1), 200)
            self.assertEqual(self.effects(), [1, 2, 3])
            self.observer.execute("ALTER TABLE effects RENAME TO away")
            self.assertEqual(post(app, batch([4])), 503)
            self.observer.execute("ALTER TABLE away RENAME TO effects")
            self.assertEqual((post(app, batch([4])), self.effects()), (200, [1, 2, 3, 4]))

        self.for_each_setup(check)

    def test_a_savepoint_confines_an_error(self) -> None:
        def check(source: object) -> None:
            body = batch([1]) + batch([2], value="1") + batch([3])
            self.assertEqual((post(self.receiver(source, self.record_unless_present), body)), 200)
            self.assertEqual(self.effects(), [1, 3])

        self.for_each_setup(check)

    def test_a_later_entry_cannot_satisfy_a_deferred_constraint(self) -> None:
        def check(source: object) -> None:
            self.observer.execute(LINKS)
            app = self.receiver(source, run_script)
            child, parent = "INSERT INTO links VALUES (2, 1)", "INSERT INTO links VALUES (1, NULL)"
            self.assertEqual(post(app, scripts(child, parent)), 422)
            self.assertEqual(post(app, scripts("SELECT 1", f"{child}; {parent}")), 200)

        self.for_each_setup(check)

    def test_a_function_that_escapes_the_transaction_changes_nothing(self) -> None:
        def check(source: object) -> None:
            for number, escape in enumerate(self.escapes(source)):
                app = self.receiver(source, lambda *call, escape=escape: (self.record(*call), escape(*call)))
                self.assertEqual((post(app, batch([1, 2])), self.effects()), (503, []), number)
            self.assertEqual((post(self.receiver(source, self.record), batch([1, 2])), self.effects()), (200, [1, 2]))

        self.for_each_setup(check)

    def test_a_forked_child_and_a_restart_of_the_database_need_new_connections(self) -> None:
        def check(source: object) -> None:
            app = self.receiver(source, self.record)
            is_postgres = self.database == DATABASES["postgres"]
            post(app, batch([1]))
            if is_postgres:
                self.observer.execute("ALTER TABLE effects ADD session INTEGER DEFAULT pg_backend_pid()")
            child = multiprocessing.get_context("fork").Process(target=lambda: sys.exit(post(app, batch([2]))))
            child.start()
            child.join()
            self.assertEqual(child.exitcode, 200)
            if is_postgres:
                post(app, batch([3]))
                sessions = self.observer.execute("SELECT count(DISTINCT session) FROM effects WHERE value > 1")
                self.assertEqual(sessions.fetchone(), (2,))
                self.observer.execute("SELECT pg_terminate_backend(session, 60000) FROM effects WHERE value = 3")
                self.assertEqual([post(app, batch([4])) for _ in range(2)], [503, 200])

        self.for_each_setup(check)


class SQLAlchemyTest(ORMChecks, unittest.TestCase):
    def setups(self) -> Iterator[tuple[str, object]]:
        modern = [{"connect_args": {"autocommit": mode}} for mode in (False, True) if sys.version_info >= (3, 12)]
        for name, driver, options in [
            *[("sqlite", "", each) for each in [{}, {"isolation_level": "AUTOCOMMIT"}, *modern]],
            ("postgres", "psycopg", {}),
            ("postgres", "psycopg2", {}),
            ("postgres", "psycopg2", {"isolation_level": "AUTOCOMMIT"}),
        ]:
            engine = sqlalchemy.create_engine(python_apps.sqlalchemy_url(DATABASES[name], driver), **options)
            if name == "sqlite":
                sqlalchemy.event.listen(engine, "connect", enforce_foreign_keys)
            yield name, engine
            engine.dispose()

    def record(self, session: orm.Session, entry: holdfast.Entry) -> None:
        session.add(Effect(number=session.query(Effect).count(), value=int(entry.value)))

    def record_unless_present(self, session: orm.Session, entry: holdfast.Entry) -> None:
        with contextlib.suppress(sqlalchemy.exc.IntegrityError), session.begin_nested():
            self.record(session, entry)

    def escapes(self, engine: Any) -> list[Callable[..., object]]:
        def swallow(session: orm.Session, entry: holdfast.Entry) -> None:
            with contextlib.suppress(sqlalchemy.exc.IntegrityError):
                self.record(session, entry)
                session.flush()

        return [
            swallow,
            lambda session, _: session.commit(),
            lambda session, _: session.begin(),
            lambda session, _: session.rollback(),
            lambda session, _: (session.rollback(), session.connection().commit()),
            lambda session, _: session.connection().get_nested_transaction().rollback(),
            lambda session, _: session.close(),
            lambda session, _: session.connection().commit(),
            lambda session, _: session.execute(sqlalchemy.text("COMMIT")),
            lambda *call: self.record(self.enterContext(orm.Session(engine)), call[1]),
            lambda *_: orm.Session(engine).add(Effect(number=9, value=9)),
        ]

    def test_a_listener_selects_the_tenant_of_each_entry(self) -> None:
        def select_tenant(_session: object, _transaction: object, connection: sqlalchemy.Connection) -> None:
            connection.exec_driver_sql(f"SET search_path = tenant{len(seen)}")

        def apply(session: orm.Session, _: object) -> None:
            seen.append(session.scalar(sqlalchemy.text("SHOW search_path")))
            session.execute(sqlalchemy.text("SET LOCAL search_path = other"))

        engine, seen = sqlalchemy.create_engine(python_apps.sqlalchemy_url(DATABASES["postgres"], "psycopg2")), []
        self.addCleanup(engine.dispose)
        sqlalchemy.event.listen(orm.Session, "after_begin", select_tenant)
        self.addCleanup(sqlalchemy.event.remove, orm.Session, "after_begin", select_tenant)
        app = self.receiver(engine, apply)
        statuses = [post(app, batch(numbers, origin="tenant")) for numbers in ([1, 2], [2, 3])]
        self.assertEqual((statuses, seen), ([200] * 2, ["tenant0", "tenant1", "tenant2"]))

    def test_another_greenlet_can_use_the_engine_during_a_batch_if_gevent_patches_late(self) -> None:
        program = f"""
            import io, warnings, gevent.monkey, holdfast, sqlalchemy
            engine = sqlalchemy.create_engine("sqlite://", poolclass=sqlalchemy.QueuePool)
            def read():
                with engine.connect() as connection:
                    connection.exec_driver_sql("SELECT 1")
            app = holdfast.Receiver(engine, lambda *_: gevent.spawn(read).get(), allow_anonymous=True)
            warnings.simplefilter("ignore")
            gevent.monkey.patch_all()
            request = {{"REQUEST_METHOD": "POST", "wsgi.input": io.BytesIO({batch([1])}), "wsgi.input_terminated": 1}}
            app(request, lambda status, _: print(status))
        """
        self.assertEqual(output_of(program), "200 OK\n")

    def test_another_engine_is_refused_before_its_statement_unless_it_is_excluded(self) -> None:
        def insert(*_: object) -> None:
            other.execute(sqlalchemy.text("INSERT INTO effects VALUES (NULL, NULL)"))

        def swallow(*_: object) -> None:
            with contextlib.suppress(Exception):
                insert()

        def fail_later(*_: object) -> None:
            swallow()
            raise ValueError

        def add(*_: object) -> None:
            other.add(Effect(number=9, value=9))

        path = f"{self.enterContext(tempfile.TemporaryDirectory())}/other.sqlite"
        own, engine = sqlalchemy.create_engine("sqlite://"), sqlalchemy.create_engine(f"sqlite:///{path}")
        self.addCleanup(own.dispose)
        self.addCleanup(engine.dispose)
        # The transaction of this session is older than the batches.
        other = self.enterContext(orm.Session(engine))
        other.execute(sqlalchemy.text(SCHEMA))
        for source, remedy in (own, "Use only the session"), (lambda: python_apps.connect(":memory:"), "that engine"):
            for apply in insert, swallow, fail_later, add:
                text = self.refusal(self.receiver(source, apply, excluded_databases=["unrelated"]), batch([1, 2]))
                self.assertRegex(text, f"{remedy}.*{re.escape(f'excluded_databases={[path]}')}")
                self.assertEqual(other.query(Effect).count(), 0)
            self.assertEqual(post(self.receiver(source, insert, excluded_databases=[path]), batch([1, 2])), 200)
            self.assertEqual(other.query(Effect).delete(), 2)

    def test_an_engine_can_wrap_the_connection_of_the_batch(self) -> None:
        def apply(_: object, entry: holdfast.Entry) -> None:
            with orm.Session(wrapper) as session:
                self.record(session, entry)
                session.commit()

        self.observer = self.enterContext(python_apps.connect(DATABASES["postgres"]))
        self.observer.execute(f"DROP TABLE IF EXISTS effects; {SCHEMA}")
        engine = sqlalchemy.create_engine(python_apps.sqlalchemy_url(DATABASES["postgres"]))
        self.addCleanup(engine.dispose)
        wrapper = self.enterContext(engine.connect())
        wrapper.begin()
        app = self.receiver(wrapper.connection.driver_connection, apply)
        self.assertEqual((post(app, batch([1, 2], origin="wrapper")), self.effects()), (200, [1, 2]))

    def test_an_engine_is_watched_even_if_sqlalchemy_is_imported_after_the_receiver_was_created(self) -> None:
        program = f"""
            import io, logging, sqlite3, holdfast
            logging.disable()
            connection = sqlite3.connect(":memory:")
            app = holdfast.Receiver(connection, lambda *_: other.exec_driver_sql("SELECT 1"), allow_anonymous=True)
            import sqlalchemy
            other = sqlalchemy.create_engine("sqlite://").connect()
            request = {{"REQUEST_METHOD": "POST", "wsgi.input": io.BytesIO({batch([1])}), "wsgi.input_terminated": 1}}
            print(b"excluded_databases=['sqlite']" in app(request, lambda *_: None)[0])
        """
        self.assertEqual(output_of(program), "True\n")


class DjangoTest(ORMChecks, unittest.TestCase):
    def setups(self) -> Iterator[tuple[str, object]]:
        for name, alias in ("sqlite", "sqlite"), ("postgres", "postgres"), ("postgres", "manual"):
            yield name, holdfast.DjangoDatabase(alias)

    def record(self, connection: Any, entry: holdfast.Entry) -> None:
        effects = DjangoEffect.objects.using(connection.alias)
        effects.create(number=effects.count(), value=int(entry.value))

    def record_unless_present(self, connection: Any, entry: holdfast.Entry) -> None:
        with contextlib.suppress(django.db.IntegrityError), transaction.atomic(connection.alias):
            self.record(connection, entry)

    def escapes(self, database: Any) -> list[Callable[..., object]]:
        def swallow(connection: Any, entry: holdfast.Entry) -> None:
            with contextlib.suppress(django.db.IntegrityError):
                self.record(connection, entry)

        return [
            swallow,
            lambda *_: transaction.commit(database.alias),
            lambda *_: transaction.rollback(database.alias),
            lambda _, entry: transaction.set_rollback(entry.position == 2, database.alias),
            lambda connection, _: connection.close(),
            lambda connection, _: connection.cursor().execute("COMMIT"),
        ]

    def test_another_alias_is_refused_before_its_statement_unless_it_is_excluded(self) -> None:
        def apply(*_: object) -> None:
            with contextlib.suppress(Exception):
                connections["sqlite"].cursor().execute("INSERT INTO effects VALUES (NULL, 1)")

        self.addCleanup(connections.close_all)
        self.observer = self.enterContext(contextlib.closing(python_apps.connect(DATABASES["sqlite"])))
        for source, remedy in [
            (lambda: python_apps.connect(":memory:"), "holdfast.DjangoDatabase('sqlite')"),
            (holdfast.DjangoDatabase("postgres"), "using('postgres')"),
        ]:
            self.observer.executescript(f"DROP TABLE IF EXISTS effects; {SCHEMA}")
            text = self.refusal(self.receiver(source, apply), batch([1], origin="alias"))
            self.assertIn(remedy, text)
            self.assertIn("excluded_databases=['sqlite']", text)
            self.assertEqual(self.effects(), [])
            app = self.receiver(source, apply, excluded_databases=["sqlite"])
            self.assertEqual((post(app, batch([1], origin="alias")), self.effects()), (200, [1]))

    def test_an_alias_can_wrap_the_connection_of_the_batch(self) -> None:
        self.addCleanup(connections.close_all)
        self.observer, wrapper = self.enterContext(python_apps.connect(DATABASES["postgres"])), connections["postgres"]
        self.observer.execute(f"DROP TABLE IF EXISTS effects; {SCHEMA}")
        wrapper.ensure_connection()
        app = self.receiver(wrapper.connection, lambda _, entry: self.record(wrapper, entry))
        self.assertEqual((post(app, batch([1, 2], origin="own alias")), self.effects()), (200, [1, 2]))

    def test_a_read_from_a_replica_is_refused_and_the_router_of_the_guide_avoids_it(self) -> None:
        class AlwaysReplica:
            def db_for_read(self, model: object, **hints: object) -> str:
                return "replica"

        def deposit(*_: object) -> None:
            account = DjangoEffect.objects.get(number=0)
            account.value += 1
            account.save(using="default")

        guide, names = (ROOT / "Documentation/Python.md").read_text(), {"transaction": transaction}
        exec(re.search("class ReplicaRouter[^`]*", guide)[0], names)  # noqa: S102
        self.observer = self.enterContext(python_apps.connect(DATABASES["postgres"]))
        self.observer.execute(f"DROP TABLE IF EXISTS effects; {SCHEMA}; INSERT INTO effects VALUES (0, 1)")
        app = self.receiver(holdfast.DjangoDatabase(), deposit)
        with override_settings(DATABASE_ROUTERS=[names["ReplicaRouter"]()]), self.assertNoLogs("holdfast"):
            self.assertEqual((post(app, batch(range(5), origin="router")), self.effects()), (200, [6]))
        with override_settings(DATABASE_ROUTERS=[AlwaysReplica()]):
            self.assertRegex(self.refusal(app, batch([5, 6], origin="router")), "'replica'.*router")
        self.assertEqual(self.effects(), [6])

    def test_a_failing_callback_affects_neither_its_batch_nor_the_other_callbacks(self) -> None:
        def check(source: object) -> None:
            def notify(position: int) -> None:
                seen.append((position, self.effects()))
                if position == 1:
                    raise ValueError("The address is invalid.")

            def apply(connection: Any, entry: holdfast.Entry) -> None:
                transaction.on_commit(functools.partial(notify, entry.position), connection.alias)
                self.record(connection, entry)

            app, seen = self.receiver(source, apply), []
            self.assertEqual(post(app, batch([1, 2], value="1")), 422)
            with self.assertLogs("holdfast", "ERROR"):
                self.assertEqual(post(app, batch([1, 2])), 200)
            self.assertEqual(seen, [(1, [1, 2]), (2, [1, 2])])

        self.for_each_setup(check)

    def test_the_receiver_can_be_closed_at_exit(self) -> None:
        program = f"""
            import atexit, django.conf, holdfast
            django.conf.settings.configure(DATABASES={{"default": {python_apps.django_settings(DATABASES["sqlite"])}}})
            django.setup()
            app = holdfast.Receiver(holdfast.DjangoDatabase(), print, allow_anonymous=True)
            atexit.register(app.close)
            app({{"REQUEST_METHOD": "POST", "CONTENT_LENGTH": "0"}}, lambda status, _: print(status))
        """
        self.assertEqual(output_of(program), "200 OK\n")
