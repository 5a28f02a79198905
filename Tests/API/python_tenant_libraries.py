"""The receiver with the real django-tenants and django-pgschemas. `Tools/test --long tenant` runs this module."""

import contextlib
import functools
import itertools
import multiprocessing
import random
import subprocess
import sys
import unittest
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from typing import Any

import django
import holdfast
import psycopg
import python_apps
from django.db import connection, models, transaction
from harness import ROOT, SEED
from python_servers import pgbouncer, postgres
from test_python_receiver import LINKS, post, scripts

LIBRARIES = ROOT / ".build/python-tenants"
SCHEMAS = ("acme", "beta", "public")


def setUpModule() -> None:
    options = ["--quiet", "--no-deps", "--upgrade", "--target", LIBRARIES]
    requirements = ROOT / "Tests/tenant-requirements.txt"
    subprocess.run([sys.executable, "-m", "pip", "install", *options, "--requirement", requirements], check=True)
    sys.path.append(str(LIBRARIES))


def django_tenants(database: dict[str, Any], is_cached: bool) -> tuple[Any, Any]:
    """Configures Django, and returns functions that select a schema for a block, and until further notice."""
    django.conf.settings.configure(
        DATABASES={"default": database | {"ENGINE": "django_tenants.postgresql_backend"}},
        DATABASE_ROUTERS=["django_tenants.routers.TenantSyncRouter"],
        INSTALLED_APPS=["django_tenants", "django.contrib.contenttypes"],
        SHARED_APPS=["django_tenants"],
        TENANT_APPS=["django.contrib.contenttypes"],
        TENANT_MODEL="test.Tenant",
        TENANT_LIMIT_SET_CALLS=is_cached,
    )
    django.setup()
    from django_tenants.utils import schema_context

    def activate(name: str) -> None:
        if connection.schema_name != name:
            connection.set_schema(name, include_public=False)

    return schema_context, activate


def django_pgschemas(database: dict[str, Any], is_cached: bool) -> tuple[Any, Any]:
    django.conf.settings.configure(
        DATABASES={"default": database | {"ENGINE": "django_pgschemas.postgresql"}},
        DATABASE_ROUTERS=["django_pgschemas.routers.TenantAppsRouter"],
        INSTALLED_APPS=["django_pgschemas"],
        TENANTS={name: {"APPS": []} for name in SCHEMAS},
        PGSCHEMAS_LIMIT_SET_CALLS=is_cached,
    )
    django.setup()
    from django_pgschemas.schema import Schema, activate

    return Schema.create, lambda name: activate(Schema.create(name))


def receive(configure: Callable[[], tuple[Any, Any]], scope: Any, uses_blocks: bool, batches: list[list[str]]) -> None:
    """Runs in a process of its own, because Django can be configured only once."""
    block, activate = configure()

    class Note(models.Model):
        id = models.TextField(primary_key=True)

        class Meta:
            app_label, db_table = "test", "notes"

    def insert(tenant: str, key: str) -> None:
        with block(tenant) if uses_blocks else contextlib.nullcontext(activate(tenant)):
            Note.objects.create(id=key)

    def apply(_: object, entry: holdfast.Entry) -> None:
        tenant, _, failure = entry.value.decode().partition(" ")
        insert(tenant, f"entry {entry.position}")
        transaction.on_commit(lambda: insert(tenant, f"callback {entry.position}"))
        if failure:
            raise ValueError if failure == "422" else OSError

    position = 0
    with contextlib.closing(
        holdfast.Receiver(holdfast.DjangoDatabase(), apply, tenant_scope=scope, allow_anonymous=True)
    ) as app:
        for tenants, failure in zip(batches, itertools.cycle([503, None, 422, None, None])):
            if failure:
                assert post(app, scripts(*tenants, f"beta {failure}", first=position)) == failure
            for _ in range(2):
                assert post(app, scripts(*tenants, first=position), holdfast_stream="s") == 200
            position += len(tenants)


class TenantLibraryTest(unittest.TestCase):
    def test_entries_and_callbacks_reach_their_schemas_through_rollbacks_and_new_connections(self) -> None:
        database, draw = self.enterContext(postgres()), random.Random(SEED)
        observer = self.enterContext(python_apps.connect(database))
        port = psycopg.conninfo.conninfo_to_dict(self.enterContext(pgbouncer(database)))["port"]
        pooler = {"HOST": "127.0.0.1", "PORT": port}
        batches = [draw.choices(SCHEMAS, k=draw.randint(1, 6)) for _ in range(40)]
        entries = enumerate(itertools.chain(*batches))
        expected = {(tenant, f"{kind} {number}") for number, tenant in entries for kind in ("entry", "callback")}
        setups = [(None, {}), ("connection", {}), (None, pooler), ("connection", pooler)]
        for library, (scope, address), is_cached, uses_blocks in itertools.product(
            [django_tenants, django_pgschemas], setups, [False, True], [False, True]
        ):
            options = {"scope": scope, "address": address, "is_cached": is_cached, "uses_blocks": uses_blocks}
            with self.subTest(library=library.__name__, seed=SEED, **options):
                for name in SCHEMAS:
                    observer.execute(f"DROP SCHEMA IF EXISTS {name} CASCADE; CREATE SCHEMA {name}")
                    observer.execute(f"CREATE TABLE {name}.notes (id text PRIMARY KEY DEFERRABLE)")
                observer.execute(LINKS)
                configure = functools.partial(library, python_apps.django_settings(database) | address, is_cached)
                with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as process:
                    process.submit(receive, configure, scope, uses_blocks, batches).result()
                rows = observer.execute(" UNION ".join(f"SELECT '{name}', id FROM {name}.notes" for name in SCHEMAS))
                self.assertEqual(set(rows), expected)
                ledgers = observer.execute("SELECT schemaname FROM pg_tables WHERE tablename = 'holdfast_applied'")
                self.assertEqual(ledgers.fetchall(), [("public",)])
