"""The receiver's statements and transactions on PostgreSQL, with psycopg 3 or psycopg2.

Nothing here outlives a transaction, because a pooler such as PgBouncer may give the next one another session.
"""

import contextlib
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ._causes import chain, sqlstate
from ._database import ENDED_TRANSACTION, LOCK_SECONDS, misuse

SCHEMA_LOCK = int.from_bytes(b"holdfast")
# libpq's status of a transaction that is open and has not failed.
IN_TRANSACTION = 2
# After this time without a statement, PostgreSQL ends the transaction of a frozen worker, so that the others can go on.
IDLE_SECONDS = 30
# Each setting is changed only if it is off, so the user's own limits apply.
SETTINGS = """
    SELECT pg_backend_pid(), count(set_config(name, wanted, true)) FROM (VALUES
        ('synchronous_commit', 'off', 'on'), ('lock_timeout', '0', ?), ('idle_in_transaction_session_timeout', '0', ?)
    ) AS settings (name, disabled, wanted) WHERE current_setting(name) = disabled
"""
# A commit has to evaluate a cursor WITH HOLD. This query fails, which turns the commit into a rollback.
GUARD = "DECLARE holdfast_guard CURSOR WITH HOLD FOR SELECT current_setting('holdfast_guard' || random())"
# The states of an unknown setting and of an unknown cursor.
GUARD_STATES = ("42704", "34000")
# This setting has no effect on a running transaction. Since PostgreSQL 14, the server reports its changes, so the end
# of the transaction shows without a query, even if 'apply' has begun another one.
MARKER = "default_transaction_read_only"


def is_psycopg3(connection: object) -> bool:
    return "psycopg" in sys.modules and isinstance(connection, sys.modules["psycopg"].Connection)


def is_psycopg2(connection: object) -> bool:
    return "psycopg2" in sys.modules and isinstance(connection, sys.modules["psycopg2"].extensions.connection)


class Postgres:
    def __init__(self, connection: Any) -> None:
        self._connection, self._is_psycopg3 = connection, is_psycopg3(connection)
        self._last_statement = time.monotonic()
        self._marker: str | None = None

    @contextlib.contextmanager
    def transaction(self, *, is_writing: bool) -> Iterator[None]:
        [(backend, _)] = self.query(SETTINGS, f"{LOCK_SECONDS}s", f"{IDLE_SECONDS}s")
        # A pooler announces a process ID of its own. The statements that psycopg prepares would stay in its sessions.
        if self._is_psycopg3 and backend != self._connection.info.backend_pid:
            self._connection.prepare_threshold = None
        yield

    def create(self, tables: Mapping[str, str]) -> None:
        # IF NOT EXISTS alone fails if two workers race, and needs the privilege to create even an existing table.
        self.query("SELECT pg_advisory_xact_lock(?)", SCHEMA_LOCK)
        for name, columns in tables.items():
            if self.query("SELECT to_regclass(?)", name) == [(None,)]:
                self.query(f"CREATE TABLE IF NOT EXISTS {name} ({columns})")

    def query(self, statement: str, *parameters: object) -> list[Any]:
        with self._cursor() as cursor:
            cursor.execute(statement.replace("?", "%s"), parameters)
            return list(cursor.fetchall()) if cursor.description else []

    def execute_many(self, statement: str, rows: Sequence[Sequence[object]]) -> None:
        with self._cursor() as cursor:
            cursor.executemany(statement.replace("?", "%s"), rows)

    def _cursor(self) -> Any:
        """A cursor that returns tuples, whatever the connection's default is."""
        self._last_statement = time.monotonic()
        if self._is_psycopg3:
            psycopg = sys.modules["psycopg"]
            return psycopg.Cursor(self._connection, row_factory=psycopg.rows.tuple_row)
        return sys.modules["psycopg2"].extensions.cursor(self._connection)

    @contextlib.contextmanager
    def refusing_commits(self) -> Iterator[None]:
        self.query(f"SET LOCAL {MARKER} = on; {GUARD}")
        self._marker = self._connection.info.parameter_status(MARKER)
        try:
            yield
            # The cursor is gone if this is a later transaction.
            self.query("CLOSE holdfast_guard")
        except Exception as error:
            # The block of a transaction would swallow psycopg.Rollback, and the batch would look committed.
            is_rollback = self._is_psycopg3 and isinstance(error, sys.modules["psycopg"].Rollback)
            is_from_guard = any(sqlstate(e) in GUARD_STATES and "holdfast_guard" in str(e) for e in chain(error))
            if is_rollback or is_from_guard:
                raise misuse(ENDED_TRANSACTION) from error
            raise

    def check_transaction(self) -> None:
        # After a swallowed error, PostgreSQL would turn COMMIT into a rollback without reporting it.
        info = self._connection.info
        if info.transaction_status != IN_TRANSACTION or info.parameter_status(MARKER) != self._marker:
            raise misuse(ENDED_TRANSACTION)
        # A long batch that needs no statements must not look like a frozen worker.
        if time.monotonic() - self._last_statement > IDLE_SECONDS / 30:
            self.query("SELECT 1")
