"""A database with the schemas of two tenants, for the tests of holdfast.Receiver on PostgreSQL."""

import contextlib
import itertools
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

SCHEMAS = ("acme", "beta", "public")
INSERT = "INSERT INTO users DEFAULT VALUES"


def driver_cursor(handle: Any) -> Any:
    """A cursor on the connection or the session that `apply` gets."""
    return (handle if hasattr(handle, "cursor") else handle.connection().connection).cursor()


class TenantCase(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.database = cls.enterClassContext(postgres())
        cls.observer = cls.enterClassContext(python_apps.connect(cls.database))
        cls.observer.execute("CREATE ROLE acme; ALTER ROLE test SET log_statement = 'all'")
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
        return self.enterContext(contextlib.closing(holdfast.Receiver(source, apply)))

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
