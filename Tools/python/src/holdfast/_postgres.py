"""The driver for PostgreSQL. It is imported only for a connection of psycopg, which is optional."""

import contextlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

import psycopg
from psycopg.pq import TransactionStatus
from psycopg.rows import tuple_row

from ._database import ENDED_TRANSACTION, IN_TRANSACTION, misuse
from ._writes import Entry

SCHEMA_LOCK = int.from_bytes(b"holdfast")


class Postgres:
    # A ProgrammingError is a missing table or privilege, or a wrong statement, so every write would fail alike.
    transient_errors: tuple[type[Exception], ...] = (
        psycopg.OperationalError,
        psycopg.InterfaceError,
        psycopg.ProgrammingError,
    )

    def __init__(self, connection: psycopg.Connection[Any]) -> None:
        self._connection = connection

    def prepare(self, tables: Mapping[str, str]) -> None:
        with self.transaction():
            # IF NOT EXISTS alone fails if two workers race, and needs the privilege to create even an existing table.
            self.query("SELECT pg_advisory_xact_lock(?)", SCHEMA_LOCK)
            for name, columns in tables.items():
                if self.query("SELECT to_regclass(?)", name) == [(None,)]:
                    self.query(f"CREATE TABLE IF NOT EXISTS {name} ({columns})")
            if self.query("SHOW synchronous_commit") == [("off",)]:
                self.query("SET synchronous_commit = on")
        # Otherwise, a query outside `transaction` would leave a transaction open.
        self._connection.autocommit = True

    def query(self, statement: str, *parameters: object) -> list[Any]:
        with psycopg.Cursor(self._connection, row_factory=tuple_row) as cursor:
            cursor.execute(statement.replace("?", "%s"), parameters)
            return cursor.fetchall() if cursor.description else []

    def execute_many(self, statement: str, rows: Iterable[Sequence[object]]) -> None:
        with psycopg.Cursor(self._connection) as cursor:
            cursor.executemany(statement.replace("?", "%s"), rows)

    def transaction(self) -> contextlib.AbstractContextManager[object]:
        # Inside another transaction, psycopg would only set a savepoint, and the batch would not be committed.
        if self._connection.info.transaction_status not in (TransactionStatus.IDLE, TransactionStatus.UNKNOWN):
            raise misuse(IN_TRANSACTION)
        return self._connection.transaction()

    def apply_each(self, apply: Callable[[Any, Entry], object], entries: Iterable[Entry]) -> None:
        for entry in entries:
            try:
                apply(self._connection, entry)
            except psycopg.Rollback as error:
                # The transaction's block would swallow this, and the batch would look committed.
                raise misuse(ENDED_TRANSACTION) from error
            # psycopg refuses commit() here. But after a swallowed error, PostgreSQL would turn COMMIT into a rollback
            # without reporting it.
            if self._connection.pgconn.transaction_status != TransactionStatus.INTRANS:
                raise misuse(ENDED_TRANSACTION)

    def close(self) -> None:
        self._connection.close()
