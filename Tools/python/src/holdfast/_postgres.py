"""The receiver's statements and transactions on PostgreSQL, with psycopg 3 or psycopg2.

Nothing here relies on an earlier transaction, because a pooler such as PgBouncer may give each one another session.
"""

import contextlib
import sys
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ._causes import chain, sqlstate
from ._database import ENDED_TRANSACTION, LOCK_SECONDS, Application, misuse
from ._writes import Entry

SCHEMA_LOCK = int.from_bytes(b"holdfast")
# libpq's status of a transaction that is open and has not failed.
IN_TRANSACTION = 2
# After this time without a statement, PostgreSQL ends the transaction of a frozen worker, so that the others can go on.
IDLE_SECONDS = 30
# These decide which tables a statement finds and may use. The user comes first, because changing it resets the role.
TENANT_SETTINGS = ("session_authorization", "role", "search_path")
SESSION = "SELECT pg_backend_pid(), " + ", ".join(f"current_setting('{name}')" for name in TENANT_SETTINGS)
# Each setting is changed only if it is off, so the user's own limits apply.
SETTINGS = """
    SELECT set_config(name, wanted, true) FROM (VALUES
        ('synchronous_commit', 'off', 'on'),
        ('lock_timeout', '0', '{lock}s'),
        ('idle_in_transaction_session_timeout', '0', '{idle}s')
    ) AS settings (name, disabled, wanted) WHERE current_setting(name) = disabled
"""
# A commit has to evaluate a cursor WITH HOLD. This query fails, which turns the commit into a rollback.
GUARD = "DECLARE holdfast_guard CURSOR WITH HOLD FOR SELECT current_setting('holdfast_guard' || random())"
UNKNOWN_SETTING = "42704"
# The settings that are restored after each entry. PostgreSQL cannot list those that a transaction has changed.
RESTORED = (*TENANT_SETTINGS, "synchronous_commit", "lock_timeout", "idle_in_transaction_session_timeout")
RESTORE = "SELECT set_config(name, wanted, ?) FROM unnest(?::text[], ?::text[]) AS settings (name, wanted)"
STATE = f"""
    SELECT txid_current(), EXISTS (SELECT FROM pg_cursors WHERE name = 'holdfast_guard'),
    {", ".join(f"current_setting('{name}')" for name in RESTORED)}
"""
HAS_DEFERRED = "EXISTS (SELECT FROM pg_constraint WHERE condeferred)"
# No statement returns the constraints to their declared modes. So if any is initially deferred, all are deferred, and
# these are made immediate again.
INITIALLY_IMMEDIATE = """
    SELECT format('%s.%I', connamespace::regnamespace, conname) FROM pg_constraint
    WHERE condeferrable AND has_schema_privilege(connamespace, 'USAGE') AND NOT pg_is_other_temp_schema(connamespace)
    GROUP BY connamespace, conname HAVING NOT bool_or(condeferred)
"""
# Reading a default needs a lock on its table, for which the batches should not wait.
GENERATED_COLUMNS = """
    SET LOCAL lock_timeout = '100ms';
    SELECT DISTINCT format('%I.%I', relname, attname) FROM pg_class
    JOIN pg_attribute ON attrelid = pg_class.oid LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND NOT relispartition AND NOT attisdropped AND (
        attidentity <> '' OR pg_get_expr(adbin, adrelid) ~ (
            '(nextval|now|timeofday|(clock|statement|transaction)_timestamp|random[a-z_]*|uuid[a-z_]*v[147][a-z]*)[(]'
            '|CURRENT_(DATE|TIME)|LOCALTIME'
        )
    )
"""


def is_psycopg3(connection: object) -> bool:
    return "psycopg" in sys.modules and isinstance(connection, sys.modules["psycopg"].Connection)


def is_psycopg2(connection: object) -> bool:
    return "psycopg2" in sys.modules and isinstance(connection, sys.modules["psycopg2"].extensions.connection)


class Postgres:
    def __init__(self, connection: Any) -> None:
        self._connection, self._is_psycopg3 = connection, is_psycopg3(connection)
        self._changed_settings: set[str] = set()

    @contextlib.contextmanager
    def transaction(self, *, is_writing: bool) -> Iterator[None]:
        [(backend, *initial)] = self.query(f"{SETTINGS.format(lock=LOCK_SECONDS, idle=IDLE_SECONDS)}; {SESSION}")
        # A pooler announces a process ID of its own. The statements that psycopg prepares would stay in its sessions.
        if self._is_psycopg3 and backend != self._connection.info.backend_pid:
            self._connection.prepare_threshold = None
        yield
        # A SET without LOCAL would outlive the commit, and the next batch would not find the receiver's tables.
        self._restore(TENANT_SETTINGS, initial, is_local=False)

    def create(self, tables: Mapping[str, str]) -> None:
        # IF NOT EXISTS alone fails if two workers race, and needs the privilege to create even an existing table.
        self.query("SELECT pg_advisory_xact_lock(?)", SCHEMA_LOCK)
        for name, columns in tables.items():
            if self.query("SELECT to_regclass(?)", name) == [(None,)]:
                self.query(f"CREATE TABLE IF NOT EXISTS {name} ({columns})")

    def generated_columns(self) -> list[str]:
        return [name for (name,) in self.query(GENERATED_COLUMNS)]

    def query(self, statement: str, *parameters: object) -> list[Any]:
        """Without parameters, this can run several statements in one round trip, and returns the rows of the last."""
        with self._cursor() as cursor:
            if parameters:
                cursor.execute(statement.replace("?", "%s"), parameters)
            elif self._is_psycopg3:
                cursor.execute(statement, prepare=False)
                while cursor.nextset():
                    pass
            else:
                cursor.execute(statement)
            rows = cursor.fetchall() if cursor.description else []
        # With the encoding SQL_ASCII, psycopg returns text as bytes.
        return [tuple(value.decode() if isinstance(value, bytes) else value for value in row) for row in rows]

    def execute_many(self, statement: str, rows: Sequence[Sequence[object]]) -> None:
        with self._cursor() as cursor:
            cursor.executemany(statement.replace("?", "%s"), rows)

    def _cursor(self) -> Any:
        """A cursor that returns tuples, whatever the connection's default is."""
        if self._is_psycopg3:
            psycopg = sys.modules["psycopg"]
            return psycopg.Cursor(self._connection, row_factory=psycopg.rows.tuple_row)
        # The constructor of the cursor would refuse a connection that a tracing agent has wrapped in a proxy.
        return self._connection.cursor(cursor_factory=sys.modules["psycopg2"].extensions.cursor)

    def apply_each(self, apply: Application, entries: Sequence[Entry]) -> None:
        [(transaction, _, *settings, has_deferred)] = self.query(f"{GUARD}; {STATE}, {HAS_DEFERRED}")
        check, has_immediate = "SET CONSTRAINTS ALL IMMEDIATE", has_deferred
        if has_deferred:
            check += "; SET CONSTRAINTS ALL DEFERRED"
            self.query(check)
        for entry in entries:
            # If the database has such constraints, their names are read for each entry, because an entry can drop one.
            has_immediate = has_immediate and self._restore_immediate_constraints()
            try:
                apply(entry)
            except Exception as error:
                if self._is_end_of_transaction(error):
                    raise misuse(ENDED_TRANSACTION) from error
                raise
            self._end_entry(check, transaction, settings)
        self.query("CLOSE holdfast_guard")

    def _restore_immediate_constraints(self) -> bool:
        """Returns whether the database has any deferrable constraints that are initially immediate."""
        if names := [name for (name,) in self.query(INITIALLY_IMMEDIATE)]:
            self.query(f"SET CONSTRAINTS {', '.join(names)} IMMEDIATE")
        return bool(names)

    def _is_end_of_transaction(self, error: Exception) -> bool:
        # The block of a transaction would swallow psycopg.Rollback, and the batch would look committed.
        if self._is_psycopg3 and isinstance(error, sys.modules["psycopg"].Rollback):
            return True
        return any(sqlstate(each) == UNKNOWN_SETTING and "holdfast_guard" in str(each) for each in chain(error))

    def _end_entry(self, check: str, transaction: int, settings: list[str]) -> None:
        """Checks the deferred constraints, and restores the settings. That usually takes one round trip."""
        if self._connection.info.transaction_status != IN_TRANSACTION:
            raise misuse(ENDED_TRANSACTION)
        # The check comes first, because deferred triggers must see the settings of their own entry.
        [state] = self.query(f"{check}; {STATE}")
        current_transaction, has_guard, *current_settings = state
        if current_transaction != transaction:
            raise misuse(ENDED_TRANSACTION)
        if not has_guard:
            self.query(GUARD)
        if current_settings != settings:
            self._changed_settings |= {
                name for name, old, new in zip(RESTORED, settings, current_settings) if old != new
            }
            self._restore(RESTORED, settings, is_local=True)

    def _restore(self, names: Sequence[str], values: Sequence[str], *, is_local: bool) -> None:
        if wanted := {name: value for name, value in zip(names, values) if name in self._changed_settings}:
            self.query(RESTORE, is_local, list(wanted), list(wanted.values()))
