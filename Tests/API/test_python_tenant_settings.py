"""holdfast.Receiver on PostgreSQL with a tenant in a custom setting, as for row security."""

import contextlib
from typing import Any

import holdfast
import psycopg
import sqlalchemy
from django.db import transaction
from python_servers import pgbouncer
from python_tenants import INSERT, TenantCase, driver_cursor

DEFAULT = "ALTER TABLE users ALTER role SET DEFAULT current_setting('app.tenant', true)"
LOCAL = "SET LOCAL app.tenant = 'acme'"
READERS = (
    "CREATE TABLE defaults (name text DEFAULT {})",
    "CREATE TABLE checks (name text CHECK (name = {}))",
    "CREATE POLICY reader ON tenants USING ({} IS NULL)",
    "ALTER POLICY reader ON tenants WITH CHECK ({} IS NULL)",
    "CREATE VIEW reader AS SELECT {}",
    "CREATE OR REPLACE FUNCTION reader() RETURNS text RETURN {}",
    "CREATE OR REPLACE FUNCTION reader() RETURNS text LANGUAGE plpgsql AS $$BEGIN /* € */ RETURN {}; END$$",
    "CREATE TRIGGER reader BEFORE UPDATE ON tenants WHEN ({} = '') EXECUTE FUNCTION tsvector_update_trigger()",
    "CREATE DOMAIN name_of_tenant AS text DEFAULT {}; CREATE TABLE domains (name name_of_tenant PRIMARY KEY)",
)


class SettingChecks:
    """These hold for every scope."""

    def take_tenants(self) -> list[str | None]:
        return [name for (name,) in self.observer.execute("DELETE FROM users RETURNING role")]

    def test_the_other_users_of_a_session_do_not_inherit_a_setting(self) -> None:
        self.observer.execute(DEFAULT)
        pool, pooled = self.pool(), self.enterContext(pgbouncer(self.database))

        def connect() -> Any:
            return psycopg.connect(pooled)

        for source, borrow in (self.engine_on(pool), pool.getconn), (connect, connect):
            app = self.receiver(source)
            for script in f"SET app.tenant = 'acme'; {INSERT}", INSERT:
                self.send(app, script)
                with contextlib.closing(borrow()) as other:
                    other.execute(INSERT)
                    other.commit()
            self.assertEqual(self.take_tenants(), ["acme", "", "" if self.scope == "entry" else "acme", ""])

    def test_the_local_setting_of_a_listener_does_not_become_that_of_the_session(self) -> None:
        self.observer.execute(DEFAULT)
        engine = self.engine_on(pool := self.pool())
        sqlalchemy.event.listen(engine, "begin", lambda each: driver_cursor(each.connection).execute(LOCAL))
        self.send(self.receiver(engine), f"SET app.tenant = 'beta'; {INSERT}")
        with pool.connection() as request:
            request.execute(INSERT)
        self.assertEqual(self.take_tenants(), ["beta", ""])


class LocalSettingChecks(SettingChecks):
    """These hold if SET LOCAL ends with its entry."""

    def test_a_local_setting_ends_with_its_entry(self) -> None:
        self.observer.execute(DEFAULT)
        for app in self.receivers():
            self.send(app, f"{LOCAL}; {INSERT}", INSERT)
            self.assertEqual(self.take_tenants(), ["acme", ""])

    def test_a_setting_is_found_behind_a_function_that_reads_any_setting(self) -> None:
        bodies = "AS $$SELECT current_setting(name, true)$$", "RETURN current_setting(name, true)"
        for number, body in enumerate(bodies):
            self.observer.execute(f"CREATE FUNCTION setting_{number}(name text) RETURNS text LANGUAGE sql {body}")
            self.observer.execute(f"ALTER TABLE users ALTER role SET DEFAULT setting_{number}('app.t{number}')")
            self.send(self.receiver(self.connect), f"SET LOCAL app.t{number} = 'acme'; {INSERT}", INSERT)
            self.assertEqual(self.take_tenants(), ["acme", ""], body)

    def test_a_batch_fails_once_if_an_entry_may_have_inherited_a_setting_that_was_not_known(self) -> None:
        app, entries = self.receiver(self.connect), [DEFAULT, f"{LOCAL}; {INSERT}", INSERT]
        self.send(app, *entries, status=503)
        self.send(app, *entries)
        self.assertEqual(self.take_tenants(), ["acme", ""])

    def test_a_setting_that_nobody_has_set_stays_undefined(self) -> None:
        self.observer.execute(DEFAULT)
        with self.connect() as connection:
            self.send(self.receiver(connection), INSERT, f"SET LOCAL ROLE NONE; {INSERT}")
            connection.execute(INSERT)
        self.assertEqual(self.take_tenants(), [None] * 3)

    def test_an_entry_starts_with_the_value_that_the_application_has_given_the_connection(self) -> None:
        self.observer.execute(DEFAULT)
        with self.connect() as connection:
            connection.execute("SET app.tenant = 'beta'; COMMIT")
            self.send(self.receiver(connection), f"{LOCAL}; {INSERT}", INSERT, "SET app.tenant = 'acme'")
            connection.execute(INSERT)
        self.assertEqual(self.take_tenants(), ["acme", "beta", "beta"])

    def test_the_default_of_a_setting_appears_in_no_statement(self) -> None:
        self.observer.execute(DEFAULT)
        with psycopg.connect(self.database, options="-c app.tenant=confidential") as connection:
            app = self.receiver(connection)
            for _ in range(2):
                self.send(app, INSERT, f"{LOCAL}; {INSERT}", INSERT)
        self.assertEqual(self.take_tenants(), ["confidential", "acme", "confidential"] * 2)
        self.assertNotIn("confidential", self.server_log().read_text())

    def test_the_schema_can_read_many_settings_and_those_that_cannot_be_reset(self) -> None:
        names = ["server_version", "transaction_isolation", "log_statement", "data_directory", "a..b", "TimeZone"]
        calls = ", ".join(f"current_setting('{name}')" for name in [*names, *(f"app.s{n}" for n in range(120))])
        self.observer.execute(f"CREATE VIEW reader AS SELECT ARRAY[{calls}]; {DEFAULT}; GRANT ALL ON users TO acme")
        self.observer.execute("GRANT USAGE ON SCHEMA public TO acme")
        app = self.receiver(lambda: psycopg.connect(self.database, user="acme"))
        self.send(app, f"{LOCAL}; INSERT INTO public.users DEFAULT VALUES", "INSERT INTO public.users DEFAULT VALUES")
        self.assertEqual(self.take_tenants(), ["acme", ""])

    def test_a_hidden_catalog_causes_one_warning_and_the_others_are_searched(self) -> None:
        self.observer.execute(f"{DEFAULT.replace('users', 'acme.users')}; REVOKE SELECT ON pg_proc FROM PUBLIC")
        self.addCleanup(self.observer.execute, "GRANT SELECT ON pg_proc TO PUBLIC")
        app = self.receiver(lambda: psycopg.connect(self.database, user="acme"))
        with self.assertLogs("holdfast") as log:
            for _ in range(2):
                self.send(app, f"{LOCAL}; {INSERT}", INSERT)
                app.close()
        self.assertEqual(sum("may not search pg_proc " in line for line in log.output), 1)
        self.assertEqual(self.observer.execute("SELECT role FROM acme.users").fetchall(), [("acme",), ("",)] * 2)


class UndeclaredScopeTest(LocalSettingChecks, TenantCase):
    scope = None


class EntryScopeTest(LocalSettingChecks, TenantCase):
    scope = "entry"

    def test_no_entry_inherits_the_setting_of_a_callback(self) -> None:
        def apply(connection: Any, entry: holdfast.Entry) -> None:
            connection.cursor().execute(INSERT)
            transaction.on_commit(lambda: connection.cursor().execute("SET app.tenant = 'acme'"))

        self.observer.execute(DEFAULT)
        app = self.receiver(holdfast.DjangoDatabase(), apply)
        self.send(app, "")
        self.send(app, "", "")
        self.assertEqual(self.take_tenants(), [None, "", ""])

    def test_a_running_receiver_finds_the_setting_wherever_a_migration_reads_it(self) -> None:
        app = self.receiver(lambda: psycopg.connect(self.database, client_encoding="LATIN1"))
        self.send(app, "SELECT")
        for number, reader in enumerate(READERS):
            name = f"app.Tenant_{number}"
            self.observer.execute(reader.format(f"current_setting('{name}')"))
            # The receiver notices a migration at the end of a batch.
            self.send(app, "SELECT")
            self.send(app, f"SET LOCAL {name} = 'acme'", f"INSERT INTO users VALUES (current_setting('{name}'))")
            self.assertEqual(self.take_tenants(), [""], reader)


class ConnectionScopeTest(SettingChecks, TenantCase):
    scope = "connection"
