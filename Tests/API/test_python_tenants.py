"""holdfast.Receiver on PostgreSQL without `tenant_scope`: when it commits, and which tenant each entry gets."""

from typing import Any
from unittest import mock

import holdfast
import httpx
import psycopg2.extras
from python_tenants import INSERT, TenantCase
from test_python_receiver import post, scripts

FAILURE = "SELECT 1 / 0"


class UndeclaredScopeTest(TenantCase):
    def test_the_first_tenant_causes_one_warning_without_its_name(self) -> None:
        for selection in "SET search_path = acme", "SET LOCAL ROLE acme":
            for app in self.receivers():
                with self.assertNoLogs("holdfast"):
                    self.send(app, "UPDATE users SET role = ''", "SET LOCAL lock_timeout = '1s'", "RESET ALL")
                with self.subTest(selection=selection), self.assertLogs("holdfast") as log:
                    for _ in range(2):
                        self.send(app, selection, selection)
                        app.close()
                    [warning] = log.output
                    self.assertRegex(warning, "^WARNING.* commits after every entry.*tenant_scope")
                    self.assertNotIn("acme", warning)

    def test_a_batch_is_one_transaction_until_an_entry_selects_a_tenant(self) -> None:
        for app in self.receivers():
            self.send(app, INSERT, INSERT, FAILURE, status=422)
            self.assertEqual(self.take_rows(), [0, 0, 0])
            self.send(app, INSERT, f"SET LOCAL search_path = acme; {INSERT}", f"{INSERT}; {FAILURE}", status=422)
            self.assertEqual(self.take_rows(), [1, 0, 1])
            self.send(app, INSERT, FAILURE, status=422)
            self.assertEqual(self.take_rows(), [0, 0, 1])

    def test_a_partly_committed_batch_is_completed_once_and_before_its_successor(self) -> None:
        app, local = self.receiver(self.connect), f"SET LOCAL search_path = acme; {INSERT}"
        self.assertEqual(post(app, scripts(INSERT), holdfast_stream="s"), 200)
        self.assertEqual(post(app, scripts(INSERT, local, INSERT, "SELEC"), holdfast_stream="s"), 503)
        with mock.patch("holdfast._receiver.UNTHREADED_HOLD_SECONDS", 0):
            self.assertEqual(post(app, scripts(INSERT, first=5), holdfast_stream="s", holdfast_after=4), 425)
        with httpx.Client(transport=httpx.WSGITransport(app)) as client:
            headers = {"Holdfast-Stream": "s", "Holdfast-Confirmed": "us/1/9"}
            response = client.post("http://127.0.0.1/", content=scripts(INSERT, local, INSERT, INSERT), headers=headers)
        self.assertEqual([response.headers[f"holdfast-{name}"] for name in ("applied", "missing")], ["eu/4", "us/1/9"])
        self.assertEqual(post(app, scripts(INSERT, first=5), holdfast_stream="s", holdfast_after=4), 200)
        self.assertEqual(self.take_rows(), [1, 0, 4])

    def test_a_cached_tenant_outlasts_its_entry_and_its_batch(self) -> None:
        for path in "{}, public", "{}":
            for app in self.receivers(self.cached(path)):
                self.send(app, "acme", "acme", "beta", "beta")
                self.send(app)
                self.send(app, "beta")
                self.assertEqual(self.take_rows(), [2, 3, 0])

    def test_the_database_decides_how_long_the_tenant_of_a_function_lasts(self) -> None:
        self.observer.execute("""
            CREATE FUNCTION enter(is_local bool) RETURNS text RETURN set_config('search_path', 'acme', is_local)
        """)
        for is_local, rows in (True, [1, 0, 2]), (False, [3, 0, 0]):
            for app in self.receivers():
                self.send(app, f"SELECT enter({is_local}); {INSERT}", INSERT)
                self.send(app, INSERT)
                self.assertEqual(self.take_rows(), rows, is_local)

    def test_a_local_tenant_on_any_cursor_ends_with_its_entry_even_if_a_later_one_reverts_it(self) -> None:
        def apply(session: Any, entry: holdfast.Entry) -> None:
            session.connection().connection.cursor(cursor_factory=psycopg2.extras.RealDictCursor).execute(entry.value)

        app = self.receiver(self.engine("psycopg2"), apply)
        self.send(app, f"SET LOCAL search_path = acme; {INSERT}", INSERT, "SET LOCAL search_path TO DEFAULT")
        self.assertEqual(self.take_rows(), [1, 0, 1])
