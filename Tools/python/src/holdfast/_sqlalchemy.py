"""Transactions on a SQLAlchemy engine. This module is imported only for an engine, because SQLAlchemy is optional."""

import functools
from collections.abc import Callable

from sqlalchemy import Connection, Engine, Transaction
from sqlalchemy.orm import Session, SessionTransaction

from ._connection import database_on
from ._database import ENDED_TRANSACTION, Application, Apply, Database, Value, misuse
from ._postgres import TenantState
from ._process import current_process
from ._writes import Entry

DRIVERS = ("pysqlite", "psycopg", "psycopg2")


def engine_source_factory(engine: Engine, apply: Apply) -> Callable[[], "EngineSource"]:
    if engine.driver not in DRIVERS or engine.dialect.is_async:
        raise TypeError(f"A receiver needs a synchronous engine with one of {', '.join(DRIVERS)}, not {engine.driver}.")
    creator = current_process()

    def create() -> EngineSource:
        if current_process() != creator:
            # The pool may hold connections from before the fork, which the parent and its other children also have.
            engine.dispose(close=False)
        return EngineSource(engine, apply)

    return create


class _EntrySession(Session):
    def begin(self, nested: bool = False) -> SessionTransaction:
        if not nested:
            raise misuse("'apply' already runs in a transaction. For a savepoint, use session.begin_nested().")
        return super().begin(nested)

    def commit(self) -> None:
        raise misuse(ENDED_TRANSACTION)


class EngineSource:
    def __init__(self, engine: Engine, apply: Apply) -> None:
        self._engine, self._apply = engine, apply
        self._tenants = TenantState()

    def run(self, work: Callable[[Database, Application], Value]) -> Value:
        with self._engine.connect() as connection:
            driver = connection.connection.driver_connection
            # On an engine with the isolation level AUTOCOMMIT, begin() would have no effect.
            if connection.dialect.name != "sqlite" and getattr(driver, "autocommit", False):
                connection.execution_options(isolation_level="READ COMMITTED")
            with connection.begin():
                apply = functools.partial(self._apply_entry, connection, functools.cache(connection.begin_nested))
                result = work(database_on(driver, self._tenants), apply)
            # The pool's other users must not inherit the tenant, and a reset would bypass the application's cache.
            if self._tenants.has_changed:
                connection.invalidate()
            return result

    def _apply_entry(self, connection: Connection, get_savepoint: Callable[[], Transaction], entry: Entry) -> None:
        """Each entry has its own session, so that neither loaded rows nor the session's events depend on the batch."""
        # After a failed flush, a session rolls back only to this savepoint, so it never leaves the transaction. The
        # batch then fails as a whole, so its entries can share one.
        savepoint = get_savepoint()
        with _EntrySession(connection, join_transaction_mode="rollback_only") as session:
            transaction = Session.begin(session)
            self._apply(session, entry)
            if not (session.get_transaction() is transaction and session.is_active and connection.in_transaction()):
                raise misuse(ENDED_TRANSACTION)
            transaction.commit()
        # A rollback to the savepoint has undone the earlier entries too.
        if not savepoint.is_active:
            raise misuse(ENDED_TRANSACTION)

    def close(self) -> None:
        """Each transaction has returned its connection to the engine, which discards those that have failed."""
