"""holdfast.Receiver on PostgreSQL: a tenant of `apply` does not reach the other users of a connection."""

import contextlib
import itertools
from collections.abc import Callable
from typing import Any
from unittest import mock

import django.db
import holdfast
import psycopg
import sqlalchemy
from django.db import transaction
from python_servers import pgbouncer
from python_tenants import INSERT, TenantCase, driver_cursor
from test_python_receiver import post, run_script, scripts

DEFAULT = ("test", "test", '"$user", public')
SELECTIONS = (
    "SET search_path = acme",
    "SET SESSION AUTHORIZATION acme",
    "SET ROLE acme; SET LOCAL ROLE NONE",
    "SET search_path = acme; SET LOCAL search_path TO DEFAULT",
)


def tenant_of(borrow: Callable[[], Any]) -> tuple[str, ...]:
    with contextlib.closing(borrow()) as connection:
        cursor = connection.cursor()
        cursor.execute("SELECT session_user, current_user, current_setting('search_path')")
        tenant = cursor.fetchone()
        connection.rollback()
        return tenant


def reset_path(connection: Any, *_: object) -> None:
    """A listener of a SQLAlchemy pool. The event `checkin` has no connection if that was invalidated."""
    if connection is not None:
        connection.rollback()
        connection.cursor().execute("RESET search_path")
        connection.commit()


class PoolChecks:
    """These hold for every scope."""

    def test_a_function_that_escapes_the_transaction_leaves_no_tenant_in_the_pool(self) -> None:
        pool = self.pool()
        self.send(self.receiver(self.engine_on(pool)), "ROLLBACK; SET search_path = acme; COMMIT", status=503)
        self.assertEqual(tenant_of(pool.getconn), DEFAULT)

    def test_a_connection_returns_to_its_pool_without_a_tenant(self) -> None:
        pool, engines = self.pool(), [self.engine("psycopg"), self.engine("psycopg2")]
        for source, borrow in (self.engine_on(pool), pool.getconn), *[(each, each.raw_connection) for each in engines]:
            for selection in SELECTIONS:
                app = self.receiver(source)
                for last, status in ("SELECT", 200), ("SELECT 1 / 0", 422), ("SELECT", 200), ("SELEC", 503):
                    self.send(app, selection, last, status=status)
                    self.assertEqual(tenant_of(borrow), DEFAULT, (source, selection, last))
                app.close()

    def test_a_closed_receiver_leaves_no_tenant_in_a_pool(self) -> None:
        pool = self.pool()
        engine = self.engine_on(pool, sqlalchemy.QueuePool)
        for source in pool.getconn, engine:
            with contextlib.closing(self.receiver(source)) as app:
                for _ in range(2):
                    self.send(app, "SET search_path = acme")
            engine.dispose()
            self.assertEqual(tenant_of(pool.getconn), DEFAULT, source)

    def test_a_borrowed_connection_has_no_tenant_after_a_batch(self) -> None:
        pool = self.pool()
        for selection in SELECTIONS:
            for as_source in (lambda connection: connection), (lambda connection: lambda: connection):
                with pool.connection() as connection:
                    self.send(
                        holdfast.Receiver(
                            as_source(connection), run_script, tenant_scope=self.scope, allow_anonymous=True
                        ),
                        selection,
                    )
                self.assertEqual(tenant_of(pool.getconn), DEFAULT, selection)

    def test_django_returns_no_tenant_to_its_pool(self) -> None:
        def apply(connection: Any, entry: holdfast.Entry) -> None:
            connection.cursor().execute("SET search_path = acme, public")
            if entry.value:
                transaction.on_commit(connection.close)

        options = {"OPTIONS": {"pool": {"min_size": 1, "max_size": 1}}}
        self.enterContext(mock.patch.dict(django.db.connections.settings["default"], options))
        request = django.db.connections.create_connection("default")
        self.addCleanup(request.close_pool)
        for value in "", "The callback closes the connection.":
            with contextlib.closing(self.receiver(holdfast.DjangoDatabase(), apply)) as app:
                self.send(app, value)
            self.assertEqual(tenant_of(lambda: request), DEFAULT, value)

    def test_the_local_tenant_of_a_listener_does_not_become_that_of_the_session(self) -> None:
        pool = self.pool()
        engine = self.engine_on(pool)
        sqlalchemy.event.listen(engine, "begin", lambda each: each.connection.execute("SET LOCAL search_path = beta"))
        self.send(self.receiver(engine), INSERT, f"SET search_path = acme; {INSERT}")
        self.assertEqual((self.take_rows(), tenant_of(pool.getconn)), ([1, 1, 0], DEFAULT))

    def test_the_batches_of_an_engine_share_a_connection(self) -> None:
        def apply(session: Any, entry: holdfast.Entry) -> None:
            run_script(session, entry)
            backends.append(driver_cursor(session).connection.info.backend_pid)

        for engine in self.engine("psycopg"), self.engine("psycopg2"), self.engine_on(self.pool()):
            app, backends = self.receiver(engine, apply), []
            for _ in range(3):
                self.send(app, "SET search_path = acme")
            self.assertEqual(len(set(backends)), 1)

    def test_the_schema_translation_of_a_session_ends_with_its_entry(self) -> None:
        def apply(session: Any, entry: holdfast.Entry) -> None:
            if entry.value:
                session.connection(execution_options={"schema_translate_map": {None: entry.value.decode()}})
            session.execute(users.insert().values(role=""))

        users = sqlalchemy.Table("users", sqlalchemy.MetaData(), sqlalchemy.Column("role"))
        app = self.receiver(self.engine("psycopg").execution_options(schema_translate_map={None: "beta"}), apply)
        self.send(app, "acme", "", "acme")
        self.send(app, "")
        self.assertEqual(self.take_rows(), [2, 2, 0])

    def test_no_setting_of_apply_reaches_the_pool_of_an_engine(self) -> None:
        engine = self.engine("psycopg")
        self.send(self.receiver(engine), "SET app.user_name = 'ann'")
        with engine.connect() as request:
            self.assertIsNone(request.exec_driver_sql("SELECT current_setting('app.user_name', true)").scalar())


class LastingTenantChecks(PoolChecks):
    """These hold if a tenant can outlast its entry."""

    def test_apply_can_share_its_cache_of_tenants_with_the_other_users_of_an_engine(self) -> None:
        def insert(connection: sqlalchemy.Connection, tenant: str) -> None:
            if connection.info.get("tenant") != tenant:
                connection.exec_driver_sql(f"SET search_path = {tenant}, public")
                connection.info["tenant"] = tenant
            connection.exec_driver_sql(INSERT)

        engine = self.engine("psycopg")
        app = self.receiver(engine, lambda session, entry: insert(session.connection(), entry.value.decode()))
        for tenant in "acme", "beta", "public", "acme":
            self.send(app, "acme")
            with engine.begin() as request:
                insert(request, tenant)
        self.assertEqual(self.take_rows(), [6, 1, 1])

    def test_a_cached_tenant_returns_with_its_connection_from_another_pool(self) -> None:
        app = self.receiver(self.engine_on(self.pool()), self.cached("{}, public"))
        for tenant in "acme", "acme", "public", "public", "beta", "beta":
            self.send(app, tenant)
        self.assertEqual(self.take_rows(), [2, 2, 2])

    def test_the_name_of_a_tenant_need_not_be_ascii(self) -> None:
        with psycopg.connect(self.database, client_encoding="SQL_ASCII") as connection:
            app = self.receiver(connection, lambda handle, entry: handle.execute(entry.value))
            self.send(app, "SET search_path = acme, é")
            self.send(app, INSERT)
        self.assertEqual(self.take_rows(), [1, 0, 0])

    def test_a_second_receiver_on_a_connection_finds_the_applied_identities(self) -> None:
        with self.connect() as connection:
            for _ in range(2):
                self.assertEqual(post(self.receiver(connection), scripts(f"SET search_path = acme; {INSERT}")), 200)
        self.assertEqual(self.take_rows(), [1, 0, 0])

    def test_a_second_receiver_on_a_connection_can_serve_another_schema(self) -> None:
        with self.connect() as connection:
            for schema in "acme", "beta":
                connection.execute(f"SET search_path = {schema}")
                connection.commit()
                self.assertEqual(post(self.receiver(connection), scripts(INSERT)), 200)
        self.assertEqual(self.take_rows(), [1, 1, 0])

    def test_a_second_worker_of_django_behind_a_pooler_finds_the_applied_identities(self) -> None:
        def apply(connection: Any, entry: holdfast.Entry) -> None:
            run_script(connection, entry)
            transaction.on_commit(lambda: connection.cursor().execute("SET search_path = acme"))
            transaction.on_commit(int)

        self.put_django_behind_a_pooler()
        for _ in range(2):
            app = self.receiver(holdfast.DjangoDatabase(), apply)
            self.assertEqual(post(app, scripts(f"SET search_path = acme; {INSERT}")), 200)
        self.assertEqual(self.take_rows(), [1, 0, 0])

    def test_a_callback_can_use_a_cached_tenant_behind_a_pooler(self) -> None:
        self.put_django_behind_a_pooler()
        self.test_a_callback_can_use_a_cached_tenant_and_leave_it_selected()

    def test_a_callback_can_use_a_cached_tenant_and_leave_it_selected(self) -> None:
        def apply(connection: Any, entry: holdfast.Entry) -> None:
            insert(connection, entry)
            transaction.on_commit(lambda: insert(connection, entry))

        insert, app = self.cached("{}"), self.receiver(holdfast.DjangoDatabase(), apply)
        for tenants in ["acme"], ["acme", "beta"], ["beta"]:
            self.send(app, *tenants)
        self.assertEqual(self.take_rows(), [4, 4, 0])

    def test_the_other_users_of_a_pool_or_a_pooler_do_not_inherit_a_tenant(self) -> None:
        engine, pooled = self.engine("psycopg"), self.enterContext(pgbouncer(self.database))

        def connect() -> Any:
            return psycopg.connect(pooled)

        for source, borrow in (engine, engine.raw_connection), (connect, connect):
            app = self.receiver(source, self.cached("{}, public"))
            for _ in range(3):
                self.send(app, "acme", "acme")
                with contextlib.closing(borrow()) as other:
                    other.execute(INSERT)
                    other.commit()
            self.assertEqual(self.take_rows(), [6, 0, 3])

    def test_a_listener_that_resets_the_path_does_not_bypass_a_cached_tenant(self) -> None:
        for driver, event in itertools.product(["psycopg", "psycopg2"], ["reset", "checkin", "checkout"]):
            engine = self.engine(driver)
            sqlalchemy.event.listen(engine, event, reset_path)
            app = self.receiver(engine, self.cached("{}"))
            for _ in range(4):
                self.send(app, "acme")
            with self.subTest(driver=driver, event=event):
                self.assertEqual(self.take_rows(), [4, 0, 0])

    def test_a_cache_that_outlives_the_connections_of_a_pool_stays_right(self) -> None:
        def apply(session: Any, entry: holdfast.Entry) -> None:
            cache = session.connection().connection.record_info
            if not cache.get("is_selected"):
                session.connection().exec_driver_sql("SET search_path = acme")
                cache["is_selected"] = True
            run_script(session, entry)

        app = self.receiver(self.engine("psycopg"), apply)
        for failure, status in ("SELECT 1 / 0", 422), ("SELEC", 503):
            self.send(app, failure, status=status)
            self.send(app, INSERT)
            self.send(app, INSERT)
        self.assertEqual(self.take_rows(), [4, 0, 0])

    def test_a_rejection_does_not_leave_a_cache_with_a_tenant_that_was_rolled_back(self) -> None:
        def apply(handle: Any, entry: holdfast.Entry) -> None:
            connection = handle if hasattr(handle, "cursor") else handle.connection().connection.driver_connection
            if connection not in selected:
                driver_cursor(handle).execute("SET search_path = acme")
                selected.add(connection)
            run_script(handle, entry)

        selected: set[object] = set()
        for app in self.receivers(apply):
            for _ in range(2):
                self.send(app, "SELECT 1 / 0", status=422)
                self.send(app, INSERT)
            self.assertEqual(self.take_rows(), [2, 0, 0])

    def test_the_other_clients_of_a_pooler_do_not_get_the_tenant_of_a_callback(self) -> None:
        def callback(connection: Any, statement: str) -> None:
            connection.cursor().execute(f"{statement}; {INSERT}")
            # A pooler can pass on the session whenever it has no transaction.
            statuses.append(connection.connection.info.transaction_status.name)

        def apply(connection: Any, entry: holdfast.Entry) -> None:
            connection.cursor().execute("SET search_path = beta")
            transaction.on_commit(lambda: callback(connection, entry.value.decode()))

        self.put_django_behind_a_pooler()
        app, statuses = self.receiver(holdfast.DjangoDatabase(), apply), []
        with self.assertLogs("holdfast", "ERROR"):
            self.send(app, "SET search_path = acme", "SET search_path = public; SELECT 1 / 0", "SELECT")
        self.assertEqual((self.take_rows(), statuses), ([2, 0, 0] if self.scope else [1, 1, 0], ["INTRANS"] * 2))
        self.assertEqual(tenant_of(lambda: django.db.connections.create_connection("default")), DEFAULT)

    def test_a_callback_behind_a_pooler_can_roll_back(self) -> None:
        def apply(connection: Any, entry: holdfast.Entry) -> None:
            run_script(connection, entry)
            transaction.on_commit(lambda: (connection.cursor().execute(INSERT), transaction.set_rollback(True)))

        self.put_django_behind_a_pooler()
        app = self.receiver(holdfast.DjangoDatabase(), apply)
        self.send(app, f"SET search_path = acme; {INSERT}")
        self.send(app, INSERT)
        self.assertEqual(self.take_rows(), [2, 0, 0])


class UndeclaredScopeTest(LastingTenantChecks, TenantCase):
    scope = None


class EntryScopeTest(PoolChecks, TenantCase):
    scope = "entry"


class ConnectionScopeTest(LastingTenantChecks, TenantCase):
    scope = "connection"
