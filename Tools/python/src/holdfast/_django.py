"""Transactions on a database of Django. This module is imported only for such a database, as Django is optional."""

import contextlib
import logging
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from django.db import connections, transaction

from ._connection import database_on
from ._database import ENDED_TRANSACTION, Application, Apply, Database, Value, misuse
from ._postgres import TenantState
from ._writes import Entry

logger = logging.getLogger("holdfast")


class DjangoSource:
    """Works in a thread of its own, and so on a connection of its own.

    The connection of a request's thread may be inside ATOMIC_REQUESTS, or inherited from before a fork.
    """

    def __init__(self, alias: str, apply: Apply) -> None:
        self._alias, self._apply = alias, apply
        self._thread = ThreadPoolExecutor(1, "holdfast-django")
        self._tenants = TenantState()

    def run(self, work: Callable[[Database, Application], Value]) -> Value:
        return self._thread.submit(self._run, work).result()

    def close(self) -> None:
        try:
            closing = self._thread.submit(self._close)
        except RuntimeError:
            # Python ends the thread, which drops its connections, before it calls the functions of atexit.
            return
        closing.result()

    def _close(self) -> None:
        connection = connections[self._alias]
        self._tenants.suspended = None
        # Django's pool would hand an open connection to a request, with the tenant that `apply` has left on it.
        if connection.connection is not None and getattr(connection, "pool", None):
            connection.connection.close()
        connections.close_all()

    def _run(self, work: Callable[[Database, Application], Value]) -> Value:
        connection = connections[self._alias]
        # A tenant library sends SET when Django creates a cursor, which would make a suspended tenant outdated.
        is_suspended = self._tenants.suspended and connection.connection is not None
        with (connection.connection if is_suspended else connection).cursor() as cursor:
            database = database_on(cursor.connection, self._tenants)
        # With the setting AUTOCOMMIT off, atomic() would not commit.
        if not transaction.get_autocommit(self._alias):
            transaction.commit(self._alias)
            transaction.set_autocommit(True, self._alias)
        with transaction.atomic(self._alias, durable=True), _independent_callbacks(connection, self._tenants):
            return work(database, self._apply_entry)

    def _apply_entry(self, entry: Entry) -> None:
        self._apply(connections[self._alias], entry)
        # After a swallowed error of the ORM, atomic() would roll back without raising.
        if transaction.get_rollback(self._alias):
            raise misuse(ENDED_TRANSACTION)


@contextlib.contextmanager
def _resuming_on_use(connection: Any, tenants: TenantState) -> Iterator[None]:
    """A callback may rely on a cached tenant, so a pooler's session has it from the callback's first use to its end."""
    original, resumption = connection.ensure_connection, contextlib.ExitStack()

    def ensure_connection() -> None:
        if connection.connection is None:
            tenants.suspended = None
        original()
        if tenants.suspended:
            resumption.enter_context(tenants.resumed())

    connection.ensure_connection = ensure_connection
    try:
        yield
    finally:
        connection.ensure_connection = original
        resumption.close()


@contextlib.contextmanager
def _independent_callbacks(connection: Any, tenants: TenantState) -> Iterator[None]:
    """Makes the callbacks that the block passes to `on_commit` log their errors instead of raising them.

    An error would make the committed batch look failed, and would skip the callbacks of the other entries. Django's own
    `robust=True` is not enough, because it fails to log a callback that has no name, such as a partial.
    """
    register = connection.on_commit

    def on_commit(func: Callable[[], object], robust: bool = False) -> None:
        def call() -> None:
            try:
                with _resuming_on_use(connection, tenants):
                    func()
            except Exception:
                logger.exception("A callback of on_commit has failed. Its batch has committed, so it is not retried")

        register(call)

    connection.on_commit = on_commit
    try:
        yield
    finally:
        connection.on_commit = register
