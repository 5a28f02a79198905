"""The receiver's own connection of sqlite3 or psycopg."""

import contextlib
import functools
import sqlite3
import weakref
from collections.abc import Callable
from typing import Any

from ._database import Application, Apply, Database, Value, misuse
from ._postgres import Postgres, TenantState, is_psycopg2, is_psycopg3
from ._sqlite import SQLite

IN_TRANSACTION = (
    "The receiver's connection has an open transaction. Commit it, and use the connection for nothing else."
)

# A connection that the application owns can outlive its receiver, with a tenant that hides the receiver's tables.
_borrowed: weakref.WeakKeyDictionary[object, TenantState] = weakref.WeakKeyDictionary()


def database_on(connection: object, tenants: TenantState) -> Database:
    """The database on a driver's connection, which may belong to an ORM."""
    if isinstance(connection, sqlite3.Connection):
        return SQLite(connection)
    if is_psycopg3(connection) or is_psycopg2(connection):
        return Postgres(connection, tenants)
    raise TypeError(f"A receiver supports sqlite3, psycopg and psycopg2, not {type(connection).__module__}.")


def check_connection(connection: object) -> None:
    if not isinstance(connection, sqlite3.Connection) and not is_psycopg3(connection):
        raise TypeError(
            f"A receiver needs a sqlite3.Connection or a psycopg.Connection, not {type(connection).__name__}. "
            "It also takes a synchronous SQLAlchemy engine, or holdfast.DjangoDatabase(alias)."
        )


class ConnectionSource:
    def __init__(self, connect: Callable[[], object], owns_connection: bool, apply: Apply) -> None:
        self._connect, self._owns_connection, self._apply = connect, owns_connection, apply
        self._connection: Any = None
        self._tenants = TenantState()

    def run(self, work: Callable[[Database, Application], Value]) -> Value:
        if self._connection is None:
            check_connection(connection := self._connect())
            if not self._tenants.own and connection in _borrowed:
                self._tenants = _borrowed[connection].successor()
            self._connection = connection
        connection = self._connection
        try:
            with self._transaction():
                result = work(database_on(connection, self._tenants), functools.partial(self._apply, connection))
            if not self._owns_connection and self._tenants.own:
                _borrowed[connection] = self._tenants.successor()
            return result
        finally:
            # A signal handler can call close() at any point. psycopg then skips the commit without raising.
            if self._connection is not connection:
                raise misuse("It was closed during the batch.")

    def _transaction(self) -> contextlib.AbstractContextManager[object]:
        connection = self._connection
        if isinstance(connection, sqlite3.Connection):
            # With autocommit=False, a transaction is always open.
            if connection.in_transaction and getattr(connection, "autocommit", None) is not False:
                raise misuse(IN_TRANSACTION)
            return contextlib.nullcontext()
        # Inside another transaction, psycopg would only set a savepoint, and the batch would not be committed.
        if connection.info.transaction_status.name not in ("IDLE", "UNKNOWN"):
            raise misuse(IN_TRANSACTION)
        transaction: contextlib.AbstractContextManager[object] = connection.transaction()
        return transaction

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None and self._owns_connection:
            # A connection of SQLite that is bound to another thread is closed by the garbage collector instead.
            with contextlib.suppress(sqlite3.ProgrammingError):
                connection.close()
