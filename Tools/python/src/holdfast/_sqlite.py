"""The receiver's statements and transactions on SQLite."""

import contextlib
import re
import sqlite3
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ._database import ENDED_TRANSACTION, Application, misuse
from ._sequences import Sequences
from ._sqlite_foreign_keys import ForeignKeys
from ._writes import Entry

# A virtual table has no root page. It is skipped, because this connection may lack its module.
DEFAULTS = """
    SELECT owner.name || '.' || field.name, dflt_value
    FROM sqlite_master AS owner, pragma_table_info(owner.name) AS field
    WHERE owner.type = 'table' AND rootpage > 0 AND dflt_value IS NOT NULL
"""
# The date and time functions read the clock if their time is 'now' or is omitted.
VOLATILE = re.compile(
    r"current_(date|time)|random(blob)?\(|\(.*'now'|(date|time|julianday|unixepoch)\(\)|strftime\('[^']*'\)",
    re.IGNORECASE,
)


class SQLite:
    may_cache_tenant = False

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection

    def runs_on(self, connection: object) -> bool:
        return connection is self._connection

    @contextlib.contextmanager
    def transaction(self, *, is_writing: bool) -> Iterator[None]:
        # An ORM, or sqlite3 with autocommit=False, has begun a transaction and expects to find one afterwards. That
        # transaction cannot be used, because the setting below cannot change inside it.
        was_open = self._connection.in_transaction
        if was_open:
            self.query("COMMIT")
        try:
            if is_writing:
                # With a rollback journal, FULL does not sync the deletion of the journal, which is the commit. In WAL
                # mode, EXTRA is the same as FULL.
                self.query("PRAGMA synchronous = EXTRA")
                self.query("BEGIN IMMEDIATE")
            yield
            if is_writing:
                self.query("COMMIT")
        finally:
            if self._connection.in_transaction:
                self.query("ROLLBACK")
            if was_open:
                self.query("BEGIN")

    def prepare(self, tables: Mapping[str, str]) -> None:
        for name, columns in tables.items():
            self.query(f"CREATE TABLE IF NOT EXISTS {name} ({columns})")

    def generated_columns(self) -> list[str]:
        return [str(name) for name, default in self.query(DEFAULTS) if VOLATILE.search(str(default))]

    def check_sequences(self, sequences: Sequences) -> None:
        """SQLite has no sequences. A rollback takes row IDs back, even with AUTOINCREMENT."""

    def query(self, statement: str, *parameters: object) -> list[Any]:
        try:
            cursor = self._connection.cursor()
        except sqlite3.ProgrammingError as error:
            raise misuse(f"{error} Give the receiver an open connection with check_same_thread=False.") from error
        cursor.row_factory = None
        cursor.execute(statement, parameters)
        return cursor.fetchall()

    def execute_many(self, statement: str, rows: Sequence[Sequence[object]]) -> None:
        self._connection.executemany(statement, rows)

    def apply_each(self, apply: Application, entries: Sequence[Entry]) -> int:
        keys = ForeignKeys(self._connection, self.query) if self.query("PRAGMA foreign_keys") == [(1,)] else None
        # `with connection:` and executescript() commit too.
        is_denied = False

        def authorize(action: int, *_: object) -> int:
            nonlocal is_denied
            is_denied |= action == sqlite3.SQLITE_TRANSACTION
            return sqlite3.SQLITE_DENY if is_denied else sqlite3.SQLITE_OK

        try:
            self._connection.set_authorizer(authorize)
            self.query("SAVEPOINT holdfast_batch")
            for entry in entries:
                apply(entry)
                if not self._connection.in_transaction:
                    raise misuse(ENDED_TRANSACTION)
                if keys:
                    keys.check()
            # This fails if SQLite has rolled back by itself, and a savepoint in `apply` has begun another transaction.
            self.query("RELEASE holdfast_batch")
            return len(entries)
        finally:
            self._connection.set_authorizer(None)
            if is_denied:
                raise misuse(ENDED_TRANSACTION)
