"""A database with the schemas of two tenants, for the tests of holdfast.Receiver on PostgreSQL."""

import contextlib
import itertools
import unittest
from collections.abc import Callable, Iterator
from typing import Any

import django.conf
import holdfast
import psycopg
import python_apps
import sqlalchemy
from python_servers import postgres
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
        django.conf.settings.configure(DATABASES={"default": python_apps.django_settings(cls.database)})
        django.setup()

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
        engine = sqlalchemy.create_engine(python_apps.sqlalchemy_url(self.database, driver), connect_args=options)
        self.addCleanup(engine.dispose)
        return engine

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
