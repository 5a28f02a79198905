"""holdfast.Receiver on PostgreSQL without `tenant_scope`: the tenant that each entry gets, and its round trips."""

import contextlib
import functools
import inspect
import itertools
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import holdfast
import psycopg
import psycopg2.extras
import sqlalchemy
from holdfast._tenant_inference import InferredScopeBatch
from python_tenants import INSERT, SEATS, TenantCase, driver_cursor
from test_python_receiver import LINKS, post, run_script, scripts

LOOKUP = "SELECT FROM tenants"
UNRECOGNISED = "SELECT set_config(name, 'acme', {}) FROM lower('ROLE') AS name"


class InferredScopeTest(TenantCase):
    @contextlib.contextmanager
    def assert_all_changes_recognised(self) -> Iterator[None]:
        """The rows can be right even after a missed change, which costs a round trip for every later entry."""
        with mock.patch.object(InferredScopeBatch, "_note_missed_change") as note:
            yield
        note.assert_not_called()

    def test_the_first_tenant_causes_one_warning_without_its_name(self) -> None:
        def check(selection: str) -> None:
            for app in self.receivers():
                with self.assertNoLogs("holdfast"):
                    self.send(app, "UPDATE users SET role = ''", "SET LOCAL lock_timeout = '1s'", "RESET ALL")
                with self.subTest(selection=selection), self.assertLogs("holdfast") as log:
                    for _ in range(2):
                        self.send(app, selection, selection)
                        app.close()
                    [warning] = log.output
                    self.assertRegex(warning, "^WARNING.* guessing .*tenant_scope")
                    self.assertNotIn("acme", warning)

        for selection in "SET search_path = acme", "SET LOCAL ROLE acme", UNRECOGNISED.format(True):
            check(selection)
        self.observer.execute("""
            CREATE FUNCTION enter() RETURNS trigger LANGUAGE plpgsql
            AS $$BEGIN SET LOCAL search_path = acme, public; RETURN NULL; END$$;
            CREATE TRIGGER enter AFTER DELETE ON tenants EXECUTE FUNCTION enter()
        """)
        check("DELETE FROM tenants")

    def test_a_cached_tenant_outlasts_its_entry_and_its_batch(self) -> None:
        for path in "{}, public", "{}":
            for app in self.receivers(self.cached(path)):
                self.send(app, "acme", "acme", "beta", "beta")
                self.send(app)
                self.send(app, "beta")
                self.assertEqual(self.take_rows(), [2, 3, 0])

    def test_a_local_tenant_ends_with_its_entry(self) -> None:
        self.observer.execute("""
            CREATE FUNCTION public.enter(tenant text) RETURNS void LANGUAGE plpgsql
            AS $$BEGIN EXECUTE format('SET LOCAL search_path = %I', tenant); END$$
        """)
        for app in self.receivers():
            for selection in (
                "SET LOCAL search_path = acme, public",
                "/* A comment. */ set local\nschema 'acme'",
                "SET LOCAL ROLE acme; UPDATE users SET role = ''",
                "SET LOCAL SESSION AUTHORIZATION acme",
                "SELECT set_config('search_path', concat('ac', 'me'), true)",
                "SELECT public.enter('acme')",
            ):
                with self.assert_all_changes_recognised():
                    self.send(app, INSERT, f"{selection}; {INSERT}", INSERT)
                self.assertEqual(self.take_rows(), [1, 0, 2], selection)
            self.send(app, f"SET search_path = beta; SET LOCAL search_path = acme; {INSERT}", INSERT)
            self.assertEqual(self.take_rows(), [1, 1, 0])

    def test_a_local_tenant_can_be_composed_or_passed_in_parameters(self) -> None:
        composed = psycopg.sql.SQL("SET LOCAL search_path = {}").format(psycopg.sql.Identifier("acme"))
        for source, call in [
            (self.connect, [composed]),
            (self.connect, ["SELECT set_config(%s, %s, %s)", ["search_path", "acme", True]]),
            (self.engine("psycopg"), [sqlalchemy.func.set_config("search_path", "acme", True).select()]),
            (self.engine("psycopg2"), [sqlalchemy.func.set_config("search_path", "acme", True).select()]),
        ]:
            app = self.receiver(source, lambda *both, call=call: (run_script(*both), both[0].execute(*call)))
            self.send(app, INSERT, INSERT)
            self.assertEqual(self.take_rows(), [0, 0, 2], (source, call))

    def test_an_entry_can_read_a_shared_table_before_it_selects_its_tenant(self) -> None:
        for selection in "SET search_path = acme", "SET ROLE acme":
            for app in self.receivers():
                for _ in range(2):
                    self.send(app, *[f"{LOOKUP}; {selection}; {INSERT}"] * 2)
                self.assertEqual(self.take_rows(), [4, 0, 0])

    def test_a_tenant_that_a_trigger_selects_ends_with_its_entry(self) -> None:
        self.observer.execute("""
            CREATE FUNCTION enter() RETURNS trigger LANGUAGE plpgsql
            AS $$BEGIN SET LOCAL search_path = acme, public; RETURN NULL; END$$;
            CREATE TRIGGER enter AFTER DELETE ON tenants EXECUTE FUNCTION enter()
        """)
        for app in self.receivers():
            with self.assert_all_changes_recognised():
                self.send(app, f"DELETE FROM tenants; {INSERT}", INSERT, f"SET LOCAL search_path = beta; {INSERT}")
            self.assertEqual(self.take_rows(), [1, 1, 1])

    def test_a_local_tenant_that_a_trigger_saves_and_restores_ends_with_its_entry(self) -> None:
        self.observer.execute("""
            CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$
            DECLARE saved text := current_setting('search_path');
            BEGIN
                PERFORM set_config('search_path', 'public', false);
                PERFORM set_config('search_path', saved, false);
                RETURN NULL;
            END$$;
            CREATE TRIGGER audit AFTER INSERT ON acme.users EXECUTE FUNCTION audit()
        """)
        for app in self.receivers():
            self.send(app, f"SET LOCAL search_path = acme, public; {INSERT}", INSERT)
            self.send(app, INSERT)
            self.assertEqual(self.take_rows(), [1, 0, 2])

    def test_a_running_receiver_notices_that_a_function_has_been_replaced(self) -> None:
        app = self.receiver(self.connect)
        for body, rows in ("NULL", [0, 0, 4]), ("SET LOCAL search_path = beta", [0, 2, 2]):
            self.observer.execute(
                f"CREATE OR REPLACE FUNCTION enter() RETURNS void LANGUAGE plpgsql AS $$BEGIN {body}; END$$"
            )
            with self.assert_all_changes_recognised():
                for _ in range(2):
                    self.send(app, f"SELECT enter(); {INSERT}", INSERT)
            self.assertEqual(self.take_rows(), rows)

    def test_a_receiver_needs_no_access_to_the_source_of_functions(self) -> None:
        self.observer.execute("""
            CREATE FUNCTION enter() RETURNS void LANGUAGE plpgsql AS $$BEGIN SET LOCAL search_path = beta; END$$;
            GRANT ALL ON SCHEMA beta TO acme; GRANT ALL ON beta.users TO acme;
            GRANT USAGE ON SCHEMA public TO acme; REVOKE SELECT ON pg_proc FROM PUBLIC
        """)
        self.addCleanup(self.observer.execute, "GRANT SELECT ON pg_proc TO PUBLIC")
        app = self.receiver(lambda: psycopg.connect(self.database, options="-c role=acme"))
        with self.assertLogs("holdfast"):
            self.send(app, f"SELECT enter(); {INSERT}", INSERT)
        self.assertEqual(self.take_rows(), [1, 1, 0])

    def test_a_function_can_contain_characters_that_the_client_encoding_lacks(self) -> None:
        self.observer.execute("""
            CREATE FUNCTION enter() RETURNS void LANGUAGE plpgsql AS $$BEGIN /* € */ SET LOCAL search_path = beta; END$$
        """)
        app = self.receiver(lambda: psycopg.connect(self.database, client_encoding="LATIN1"))
        with self.assert_all_changes_recognised():
            self.send(app, f"SELECT enter(); {INSERT}", INSERT)
        self.assertEqual(self.take_rows(), [0, 1, 1])

    def test_an_unrecognised_tenant_ends_with_its_entry(self) -> None:
        for is_local, last in (True, "SELECT"), (False, "SELECT"), (True, "SET LOCAL ROLE acme"), (True, "RESET ROLE"):
            for app in self.receivers():
                with self.assertLogs("holdfast") as log:
                    for _ in range(2):
                        self.send(app, INSERT, f"{UNRECOGNISED.format(is_local)}; {INSERT}", INSERT, last)
                self.assertEqual((self.take_rows(), len(log.output)), ([2, 0, 4], 1), (is_local, last))

    def test_an_unrecognised_tenant_does_not_block_the_queue(self) -> None:
        app, body = self.receiver(self.connect), scripts(f"{UNRECOGNISED.format(True)}; {INSERT}", LOOKUP)
        post(app, body)
        self.assertEqual((post(app, body), self.take_rows()), (200, [1, 0, 0]))

    def other_cursors(self) -> Iterator[tuple[Any, Callable[[Any], Any]]]:
        """Sources on psycopg 3, each with a function that returns a cursor that the receiver has not created."""
        yield self.connect, psycopg.ClientCursor
        yield self.engine("psycopg"), lambda session: psycopg.Cursor(session.connection().connection.driver_connection)
        connection = self.enterContext(contextlib.closing(self.connect()))
        older = connection.cursor()
        yield connection, lambda _: older

    def test_a_local_tenant_on_any_cursor_ends_with_its_entry_even_if_a_later_one_reverts_it(self) -> None:
        for (source, cursor), (selection, reversal) in itertools.product(
            self.other_cursors(),
            [("search_path = acme", "search_path TO DEFAULT"), ("ROLE acme", "ROLE NONE")],
        ):

            def apply(handle: Any, entry: holdfast.Entry, cursor: Any = cursor) -> None:
                if entry.value:
                    cursor(handle).execute(entry.value)
                driver_cursor(handle).execute(INSERT)

            with self.subTest(source=source, selection=selection), self.assert_all_changes_recognised():
                self.send(self.receiver(source, apply), f"SET LOCAL {selection}", "", f"SET LOCAL {reversal}")
                self.assertEqual(self.take_rows(), [1, 0, 2])

    def test_a_local_tenant_can_be_in_the_parameters_of_any_cursor(self) -> None:
        query = "SELECT set_config(%s, %s, %s)"
        for select in [
            lambda cursor, row: cursor.execute(query, row),
            lambda cursor, row: cursor.executemany(query, [row]),
            lambda cursor, row: list(cursor.stream(query, row)),
        ]:

            def apply(connection: Any, entry: holdfast.Entry, select: Any = select) -> None:
                if entry.value:
                    select(psycopg.ClientCursor(connection), ["search_path", entry.value.decode(), True])
                connection.execute(INSERT)

            with self.assert_all_changes_recognised():
                self.send(self.receiver(self.connect, apply), "acme", "", '"$user", public')
            self.assertEqual(self.take_rows(), [1, 0, 2])

    def test_a_cached_tenant_on_any_cursor_stays(self) -> None:
        for source, cursor in self.other_cursors():
            app = self.receiver(source, lambda handle, entry, cursor=cursor: cursor(handle).execute(entry.value))
            with self.assert_all_changes_recognised():
                self.send(app, "SET search_path = acme, public", INSERT)
                self.send(app, INSERT)
            # The receiver replaces an engine's connection after a batch that leaves a tenant.
            self.assertEqual(self.take_rows(), [1, 0, 1] if isinstance(source, sqlalchemy.Engine) else [2, 0, 0])

    def test_an_entry_without_a_tenant_costs_no_round_trip_on_any_cursor(self) -> None:
        self.make_round_trips_exact()
        for source, cursor in self.other_cursors():
            app = self.receiver(source, lambda handle, entry, cursor=cursor: cursor(handle).execute(entry.value))
            self.assertEqual(self.round_trips(app, INSERT)[0], 1, source)

    def test_a_tenant_on_an_explicit_cursor_class_of_psycopg2_ends_with_its_entry(self) -> None:
        def apply(session: Any, entry: holdfast.Entry) -> None:
            session.connection().connection.cursor(cursor_factory=psycopg2.extras.RealDictCursor).execute(entry.value)

        for scope in "LOCAL", "SESSION":
            app = self.receiver(self.engine("psycopg2"), apply)
            with self.assertLogs("holdfast"):
                self.send(app, f"SET {scope} search_path = acme, public;{INSERT}", INSERT)
            self.assertEqual(self.take_rows(), [1, 0, 1])

    def test_a_tenant_that_the_cursor_class_of_the_connection_selects_stays(self) -> None:
        class SelectingCursor(psycopg.Cursor):
            def execute(self, query: str) -> Any:
                return super().execute(query.replace("USE", "SET search_path ="))

        app = self.receiver(lambda: psycopg.connect(self.database, cursor_factory=SelectingCursor))
        self.send(app, "USE acme, public", INSERT)
        self.assertEqual(self.take_rows(), [1, 0, 0])

    def test_a_cached_tenant_stays_if_a_tracing_agent_has_wrapped_the_cursor_class(self) -> None:
        class Proxy(functools.partial):
            """Like Datadog's, it is no class, but it can be called, and can be a base in a class statement."""

            def __mro_entries__(self, bases: object) -> tuple[type]:
                return (psycopg.cursor.Cursor,)

        self.enterContext(mock.patch("psycopg.Cursor", Proxy(psycopg.Cursor)))
        # The subclass may be cached from another test.
        holdfast._tenant_inference.cursors._observed_subclass.cache_clear()
        self.send(self.receiver(self.connect, self.cached("{}, public")), "acme", "acme")
        self.assertEqual(self.take_rows(), [2, 0, 0])

    def test_a_tenant_whose_scope_is_in_doubt_ends_with_its_entry(self) -> None:
        local, lasting = "SET LOCAL search_path = acme", "SET search_path = beta"
        for body, selection in [
            (
                "PERFORM set_config('search_path', 'acme', flag), set_config('app.tenant', '', false)",
                "SELECT use(true)",
            ),
            (f"IF flag THEN {local}; ELSE {lasting}; END IF", "SELECT use(true)"),
            (f"{local} /* set_config('search_path', 'acme', false) */", "SELECT use(true)"),
            (f"IF flag THEN {local}; ELSE {lasting}; END IF", "SELECT call_use()"),
            (lasting, "SELECT set_config(lower('SEARCH_PATH'), 'acme', true)"),
            ("NULL", "SELECT set_config('search_path', 'acme', 1 = 1), concat('', false)"),
            ("NULL", f"{local}; SAVEPOINT s; SET LOCAL search_path = public; {lasting}; ROLLBACK TO s"),
        ]:
            self.observer.execute(f"""
                CREATE OR REPLACE FUNCTION use(flag bool) RETURNS void LANGUAGE plpgsql AS $$BEGIN {body}; END$$;
                CREATE OR REPLACE FUNCTION call_use() RETURNS void LANGUAGE sql AS 'SELECT use(true)'
            """)
            app = self.receiver(self.connect)
            with self.assertLogs("holdfast") as log:
                for _ in range(2):
                    self.send(app, f"{selection}; {INSERT}", INSERT, f"{selection}; {INSERT}")
            self.assertIn("tenant_scope", log.output[0])
            self.assertEqual((self.take_rows(), len(log.output)), ([4, 0, 2], 1), (body, selection))

    def test_a_local_tenant_does_not_replace_the_cached_one_of_its_entry(self) -> None:
        self.observer.execute("""
            CREATE FUNCTION enter() RETURNS trigger LANGUAGE plpgsql
            AS $$BEGIN SET LOCAL search_path = acme, public; RETURN NULL; END$$;
            CREATE TRIGGER enter AFTER DELETE ON tenants EXECUTE FUNCTION enter()
        """)
        for selection in "DELETE FROM tenants", "SELECT set_config(lower('SEARCH_PATH'), 'acme', true)":
            self.send(self.receiver(self.connect), f"SET search_path = beta, public; {selection}; {INSERT}", INSERT)
            self.assertEqual(self.take_rows(), [1, 1, 0], selection)
            self.observer.execute("DROP FUNCTION IF EXISTS enter CASCADE")

    def test_executemany_and_callproc_can_select_a_tenant(self) -> None:
        def execute_many(cursor: Any, arguments: list[object]) -> None:
            cursor.executemany("SELECT set_config(%s, %s, %s)", [arguments])

        def call_procedure(cursor: Any, arguments: list[object]) -> None:
            cursor.callproc("set_config", arguments)

        for select, is_local in itertools.product([execute_many, call_procedure], [False, True]):

            def apply(session: Any, entry: holdfast.Entry, select: Any = select, is_local: bool = is_local) -> None:
                run_script(session, entry)
                select(session.connection().connection.cursor(), ["search_path", "acme, public", is_local])

            with self.assert_all_changes_recognised():
                self.send(self.receiver(self.engine("psycopg2"), apply), INSERT, INSERT)
            self.assertEqual(self.take_rows(), [0, 0, 2] if is_local else [1, 0, 1], select)

    def test_observing_a_statement_does_not_change_whether_it_is_valid(self) -> None:
        class RenamingCursor(psycopg2.extensions.cursor):
            def execute(self, sql: str, args: object = None, *, cursor: object = None) -> None:
                super().execute(sql, args)

        class FinalCursor(psycopg.Cursor):
            def __init_subclass__(cls) -> None:
                raise TypeError("This class is final.")

        def connect(**options: Any) -> Callable[[], Any]:
            return lambda: psycopg.connect(self.database, **options)

        if type(self.observer.cursor()) is not psycopg.Cursor:
            self.skipTest("A tracing agent rejects some of these statements itself.")
        insert = "INSERT INTO users VALUES (set_config('app.name', %s, true))"
        composed = psycopg.sql.SQL("INSERT INTO users VALUES ({})").format("José")
        for source, run in [
            (connect(client_encoding="SQL_ASCII"), lambda cursor: cursor.execute(composed)),
            (connect(cursor_factory=FinalCursor), lambda cursor: cursor.execute(INSERT)),
            (connect(), lambda cursor: cursor.executemany(insert, iter([["x"]]))),
            (connect(), lambda cursor: cursor.execute(insert.replace("%s", "%(a)s"), params={"a": "x", 1: "unused"})),
            (
                self.engine("psycopg2", cursor_factory=RenamingCursor),
                lambda cursor: cursor.execute(args=["x"], cursor=None, sql=insert),
            ),
        ]:
            self.send(self.receiver(source, lambda handle, _, run=run: run(driver_cursor(handle))), "")
            self.assertEqual(self.take_rows(), [0, 0, 1])

    def test_the_classes_of_the_drivers_are_not_changed(self) -> None:
        for app in self.receivers():
            self.send(app, INSERT)
        for module in psycopg, psycopg2.extras:
            for name, each in inspect.getmembers(module, inspect.isclass):
                files = [method.__code__.co_filename for method in vars(each).values() if inspect.isfunction(method)]
                self.assertFalse([file for file in files if file.startswith(holdfast.__path__[0])], name)
        with self.connect() as connection:
            factory = connection.cursor_factory
            self.send(self.receiver(connection), INSERT)
            self.assertIs(connection.cursor_factory, factory)
            self.assertNotIn("wait", vars(connection))

    def test_a_cached_tenant_that_a_function_selects_stays(self) -> None:
        body = "$$BEGIN EXECUTE 'SET search_path = acme, public';END$$"
        self.send(self.receiver(self.connect), f"DO {body}", INSERT)
        self.observer.execute(f"CREATE FUNCTION enter() RETURNS void LANGUAGE plpgsql AS {body}")
        self.observer.execute("CREATE FUNCTION log_in() RETURNS void LANGUAGE sql AS 'SELECT enter()'")
        for function in "enter", "log_in":
            self.send(self.receiver(self.connect), f"SELECT {function}()", INSERT)
        self.assertEqual(self.take_rows(), [3, 0, 0])

    def test_a_cached_tenant_stays_beside_a_setting_with_a_computed_name(self) -> None:
        for is_local in False, True:
            tenant = "set_config('search_path', 'acme, public', false)"
            other = f"set_config(concat('app.', 'user'), 'ann', {is_local})"
            self.observer.execute(f"""
                CREATE OR REPLACE FUNCTION enter() RETURNS void LANGUAGE plpgsql
                AS $$BEGIN PERFORM {tenant}; PERFORM {other}; END$$
            """)
            for selection in "SELECT enter()", f"SELECT {tenant}, {other}", f"SELECT {other}, {tenant}":
                for app in self.receivers():
                    self.send(app, f"{selection}; {INSERT}", INSERT)
                with self.subTest(selection=selection, is_local=is_local):
                    self.assertEqual(self.take_rows(), [8, 0, 0])

    def test_a_cached_tenant_with_a_computed_name_stays_after_a_reset(self) -> None:
        selection = "RESET search_path; SELECT set_config(lower('SEARCH_PATH'), 'acme, public', false)"
        for app in self.receivers():
            self.send(app, f"{selection}; {INSERT}", INSERT)
            self.assertEqual(self.take_rows(), [2, 0, 0])

    def test_a_set_without_effect_does_not_prolong_a_local_tenant(self) -> None:
        for script in "SELECT 'Log in;set search_path first'", " SAVEPOINT s; SET search_path = beta; ROLLBACK TO s":
            for app in self.receivers():
                self.send(app, f"SET LOCAL search_path = acme, public;{script}; {INSERT}", INSERT)
                self.assertEqual(self.take_rows(), [1, 0, 1], script)

    def test_a_connection_of_psycopg2_keeps_its_class_of_cursor(self) -> None:
        def read(connection: sqlalchemy.Connection) -> None:
            cursor = connection.connection.cursor()
            cursor.execute("SELECT 1 AS one")
            rows.append(repr(cursor.fetchone()))

        engine, rows = self.engine("psycopg2", connection_factory=psycopg2.extras.NamedTupleConnection), []
        with engine.connect() as connection:
            read(connection)
        self.send(self.receiver(engine, lambda session, _: read(session.connection())), "")
        self.assertEqual(rows[0], rows[1])

    def test_no_entry_runs_after_a_rollback(self) -> None:
        app = self.receiver(self.connect)
        self.send(app, "ROLLBACK; SELECT 1", f"{INSERT}; COMMIT", status=503)
        self.assertEqual(self.take_rows(), [0, 0, 0])

    def test_an_entry_can_create_and_drop_deferrable_constraints(self) -> None:
        app = self.receiver(self.connect)
        child, parent = "INSERT INTO links VALUES (2, 1)", "INSERT INTO links VALUES (1, NULL)"
        self.send(app, LINKS, child, parent, status=422)
        self.send(app, LINKS, SEATS, SEATS.replace("seat", "room"))
        self.send(app, "DROP TABLE rooms", "INSERT INTO seats VALUES (1), (1); DELETE FROM seats", status=422)
        self.send(app, "DROP TABLE rooms", f"{child}; {parent}")

    def test_the_role_of_a_tenant_does_not_defer_the_constraints_of_another(self) -> None:
        app = self.receiver(self.connect)
        self.send(app, LINKS, SEATS.replace("seats", "beta.seats"), "GRANT ALL ON ALL TABLES IN SCHEMA public TO acme")
        self.send(app, f"SET ROLE acme; {INSERT}")
        duplicate = "INSERT INTO beta.seats VALUES (1), (1); DELETE FROM beta.seats"
        self.send(app, "SET ROLE acme", f"RESET ROLE; {duplicate}", status=422)
        self.assertEqual(self.take_rows(), [1, 0, 0])

    def test_a_batch_without_statements_does_not_look_idle(self) -> None:
        self.enterContext(mock.patch("holdfast._postgres_batch.KEEPALIVE_SECONDS", -1))
        self.assertEqual(self.round_trips(self.receiver(self.connect, lambda *_: None), "")[0], 1)

    def test_an_entry_costs_a_round_trip_only_for_a_tenant_or_for_deferrable_constraints(self) -> None:
        self.make_round_trips_exact()
        apps = list(self.receivers())
        for migration, script, expected in [
            ("", "UPDATE users SET role = ''", 1),
            ("", f"SET LOCAL search_path = acme; {INSERT}", 3),
            (LINKS, INSERT, 2),
            (SEATS, INSERT, 2),
            ("", f"SET LOCAL search_path = acme; {INSERT}", 3),
        ]:
            self.observer.execute(migration)
            for app in apps:
                for_entry, for_batch = self.round_trips(app, script)
                self.assertEqual(for_entry, expected, (migration, script))
                self.assertLessEqual(for_batch, 13)
