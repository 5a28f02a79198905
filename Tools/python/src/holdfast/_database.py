"""The interfaces between the receiver and a database: where its transactions come from, and how it runs statements."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any, Protocol, TypeVar

from ._errors import Unavailable
from ._sequences import Sequences
from ._writes import Entry

Value = TypeVar("Value")
Apply = Callable[[Any, Entry], object]
# Calls the user's `apply` for one entry.
Application = Callable[[Entry], object]

# How long a batch waits for a lock that another thread or worker holds.
LOCK_SECONDS = 5


class Database(Protocol):
    """SQLite or PostgreSQL, on one connection of its driver. Statements use `?` for their parameters."""

    may_cache_tenant: bool
    """Whether the application may remember a change of the session, which a rollback would undo."""

    def runs_on(self, connection: object) -> bool:
        """Whether that is the driver's connection of this database."""

    def transaction(self, *, is_writing: bool) -> AbstractContextManager[object]:
        """The part of a transaction that is specific to the database. Use it inside `Source.run`."""

    def prepare(self, tables: Mapping[str, str]) -> None:
        """Runs first on each connection, and creates the missing tables from their names and columns."""

    def generated_columns(self) -> list[str]:
        """The columns, as `table.column`, whose default comes from the clock or a random number."""

    def query(self, statement: str, *parameters: object) -> list[Any]: ...

    def execute_many(self, statement: str, rows: Sequence[Sequence[object]]) -> None: ...

    def apply_each(self, apply: Application, entries: Sequence[Entry]) -> int:
        """Calls `apply` for each entry, and checks the deferred constraints after each call.

        Returns the number of calls, which is lower if the remaining entries need another transaction.

        A commit inside `apply` fails. If `apply` ends the transaction, this raises before the next entry.
        """

    def check_sequences(self, sequences: Sequences) -> None:
        """Raises if the entries have drawn from one of these sequences. Call it after `apply_each`."""


class Source(Protocol):
    """The receiver's own connection, a SQLAlchemy engine or a Django database. One thread uses it at a time."""

    def run(self, work: Callable[[Database, Application], Value]) -> Value:
        """Calls `work` in a transaction, which commits if it returns."""

    def close(self) -> None:
        """Closes the connection that it has opened, if any. The next call of `run` connects again."""


def misuse(message: str) -> Unavailable:
    """A mistake in the setup is not the fault of a write, so it must not make dead letters."""
    return Unavailable(message, "invalidConfiguration")


ENDED_TRANSACTION = "'apply' must not commit, roll back, or catch an error that ends the transaction."
