"""The differences between database drivers, and the driver for SQLite."""

import contextlib
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Protocol

from ._errors import Unavailable
from ._writes import Entry


class Database(Protocol):
    """One connection. Statements use `?` for their parameters."""

    transient_errors: tuple[type[Exception], ...]
    """The errors that do not follow from a write, such as a deadlock, a lost connection or a full disk."""

    def prepare(self, tables: Mapping[str, str]) -> None:
        """Makes commits durable, and creates the missing tables from their names and columns."""

    def query(self, statement: str, *parameters: object) -> list[Any]: ...

    def execute_many(self, statement: str, rows: Iterable[Sequence[object]]) -> None: ...

    def transaction(self) -> contextlib.AbstractContextManager[object]:
        """Commits when the block ends, or rolls back and raises."""

    def apply_each(self, apply: Callable[[Any, Entry], object], entries: Iterable[Entry]) -> None:
        """Calls the user's function, and raises if that tries to end the transaction."""

    def close(self) -> None: ...


def misuse(message: str) -> Unavailable:
    """A mistake in the setup is not the fault of a write, so it must not make dead letters."""
    return Unavailable(message, "invalidConfiguration")


IN_TRANSACTION = (
    "The receiver's connection has an open transaction. Commit it, and use the connection for nothing else."
)
ENDED_TRANSACTION = "'apply' must not commit, roll back, or catch an error that ends the transaction."


class SQLite:
    transient_errors: tuple[type[Exception], ...] = (sqlite3.OperationalError,)

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection

    def prepare(self, tables: Mapping[str, str]) -> None:
        with self.transaction():
            for name, columns in tables.items():
                self.query(f"CREATE TABLE IF NOT EXISTS {name} ({columns})")
        # With a rollback journal, FULL does not sync the deletion of the journal, which is the commit. In WAL mode,
        # EXTRA is the same as FULL.
        self.query("PRAGMA synchronous = EXTRA")

    def query(self, statement: str, *parameters: object) -> list[Any]:
        try:
            cursor = self._connection.cursor()
        except sqlite3.ProgrammingError as error:
            raise misuse(f"{error} Give the receiver an open connection with check_same_thread=False.") from error
        cursor.row_factory = None
        return cursor.execute(statement, parameters).fetchall()

    def execute_many(self, statement: str, rows: Iterable[Sequence[object]]) -> None:
        self._connection.executemany(statement, rows)

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        if self._connection.in_transaction:
            raise misuse(IN_TRANSACTION)
        self.query("BEGIN IMMEDIATE")
        try:
            yield
            self.query("COMMIT")
        finally:
            if self._connection.in_transaction:
                self.query("ROLLBACK")

    def apply_each(self, apply: Callable[[Any, Entry], object], entries: Iterable[Entry]) -> None:
        # `with connection:` and executescript() commit, which would store an effect without its identity.
        is_denied = False

        def authorize(action: int, *_: object) -> int:
            nonlocal is_denied
            is_denied |= action == sqlite3.SQLITE_TRANSACTION
            return sqlite3.SQLITE_DENY if is_denied else sqlite3.SQLITE_OK

        self._connection.set_authorizer(authorize)
        try:
            for entry in entries:
                apply(self._connection, entry)
                if not self._connection.in_transaction:
                    raise misuse(ENDED_TRANSACTION)
        finally:
            self._connection.set_authorizer(None)
            if is_denied:
                raise misuse(ENDED_TRANSACTION)

    def close(self) -> None:
        # A connection that is bound to another thread is closed by the garbage collector instead.
        with contextlib.suppress(sqlite3.ProgrammingError):
            self._connection.close()
