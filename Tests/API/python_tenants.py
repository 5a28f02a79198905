"""A database with the schemas of two tenants, for the tests of holdfast.Receiver on PostgreSQL."""

import contextlib
import functools
import itertools
import logging
import pathlib
import re
import unittest
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import django.conf
import django.db
import holdfast
import psycopg
import psycopg_pool
import python_apps
import sqlalchemy
from python_servers import pgbouncer, postgres
from test_python_receiver import post, run_script, scripts

# The pool warns about each connection that it replaces.
logging.getLogger("psycopg.pool").addHandler(logging.NullHandler())

SCHEMAS = ("acme", "beta", "public")
INSERT = "INSERT INTO users DEFAULT VALUES"
SEATS = "CREATE TABLE seats (id int CONSTRAINT seat UNIQUE DEFERRABLE)"


@functools.cache
def _server() -> str:
    """The classes of a module share one server."""
    database = unittest.enterModuleContext(postgres())
    unittest.addModuleCleanup(_server.cache_clear)
    with python_apps.connect(database) as connection:
        # The user acme can select the role beta, but does not have its privileges otherwise.
        connection.execute("CREATE ROLE beta; CREATE ROLE acme LOGIN NOINHERIT IN ROLE beta")
        connection.execute("ALTER ROLE test SET log_statement = 'all'")
    return database


def driver_cursor(handle: Any) -> Any:
    """A cursor on the connection or the session that `apply` gets."""
    return (handle if hasattr(handle, "cursor") else handle.connection().connection).cursor()


class TenantCase(unittest.TestCase):
    # The option `tenant_scope` of the receivers.
    scope: Any = None

    @classmethod
    def setUpClass(cls) -> None:
        cls.database = _server()
        cls.observer = cls.enterClassContext(python_apps.connect(cls.database))
        if not django.conf.settings.configured:
            django.conf.settings.configure(DATABASES={"default": python_apps.django_settings(cls.database)})
            django.setup()
        django.db.connections.settings["default"].update(python_apps.django_settings(cls.database))

    def setUp(self) -> None:
        for name in SCHEMAS:
            self.observer.execute(f"DROP SCHEMA IF EXISTS {name} CASCADE; CREATE SCHEMA {name}")
            self.observer.execute(f"CREATE TABLE {name}.users (role text)")
        self.observer.execute("CREATE TABLE tenants (); GRANT ALL ON SCHEMA acme TO acme")
        self.observer.execute("GRANT ALL ON acme.users TO acme")
        self.positions = itertools.count(step=100)

    def connect(self) -> Any:
        return psycopg.connect(self.database)

    def engine(self, driver: str, **options: object) -> sqlalchemy.Engine:
        """Its pool has one connection, so all its users get the same."""
        url = python_apps.sqlalchemy_url(self.database, driver)
        engine = sqlalchemy.create_engine(url, connect_args=options, pool_size=1, max_overflow=0)
        self.addCleanup(engine.dispose)
        return engine

    def pool(self) -> psycopg_pool.ConnectionPool:
        """A pool with one connection, which `close` returns to it."""
        return self.enterContext(psycopg_pool.ConnectionPool(self.database, min_size=1, close_returns=True))

    def engine_on(self, pool: psycopg_pool.ConnectionPool, kind: type = sqlalchemy.NullPool) -> sqlalchemy.Engine:
        return sqlalchemy.create_engine("postgresql+psycopg://", poolclass=kind, creator=pool.getconn)

    def receiver(self, source: Any, apply: Callable[..., object] = run_script) -> holdfast.Receiver:
        app = holdfast.Receiver(
            source, apply, tenant_scope=self.scope, excluded_columns=["trace.id"], allow_anonymous=True
        )
        return self.enterContext(contextlib.closing(app))

    def receivers(self, apply: Callable[..., object] = run_script) -> Iterator[holdfast.Receiver]:
        for source in self.connect, self.engine("psycopg"), self.engine("psycopg2"), holdfast.DjangoDatabase():
            yield self.receiver(source, apply)

    def send(self, app: holdfast.Receiver, *values: str, status: int = 200) -> None:
        self.assertEqual(post(app, scripts(*values, first=next(self.positions)), holdfast_stream="s"), status, values)

    def take_rows(self) -> list[int]:
        return [self.observer.execute(f"DELETE FROM {name}.users").rowcount for name in SCHEMAS]

    def cached(self, path: str) -> Callable[[Any, holdfast.Entry], None]:
        """An `apply` that sends SET only if its connection has another tenant."""
        selected: dict[object, bytes] = {}

        def apply(handle: Any, entry: holdfast.Entry) -> None:
            cursor = driver_cursor(handle)
            if selected.get(cursor.connection) != entry.value:
                cursor.execute(f"SET search_path = {path.format(entry.value.decode())}")
                selected[cursor.connection] = entry.value
            cursor.execute(INSERT)

        return apply

    def put_django_behind_a_pooler(self) -> None:
        port = psycopg.conninfo.conninfo_to_dict(self.enterContext(pgbouncer(self.database)))["port"]
        address = {"HOST": "127.0.0.1", "PORT": port, "USER": "test", "OPTIONS": {}}
        self.enterContext(mock.patch.dict(django.db.connections.settings["default"], address))

    def server_log(self) -> pathlib.Path:
        return pathlib.Path(self.observer.info.host, "log")

    def make_round_trips_exact(self) -> None:
        self.enterContext(mock.patch("holdfast._postgres_batch.KEEPALIVE_SECONDS", 3600))
        # Trimming follows a sample of the new ranges, and would add a query to some batches.
        self.enterContext(mock.patch("holdfast._tables._is_due_for_trimming", return_value=False))

    def round_trips(self, app: holdfast.Receiver, script: str) -> tuple[float, float]:
        """The round trips for each entry and for each batch, as the server's log counts them."""
        log, totals = self.server_log(), []
        for count in 1, 10, 30:
            self.send(app, *[script] * count)
            totals.append(len(re.findall("LOG: +(statement|execute)", log.read_text())))
        small, large = totals[1] - totals[0], totals[2] - totals[1]
        return (large - small) / 20, small - (large - small) / 2
