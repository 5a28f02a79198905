"""Notices if `apply` uses an ORM on a connection that is not the batch's.

A second connection of the receiver's own engine is refused. Any other gets only a warning, because it may belong to an
unrelated database.
"""

import contextlib
import logging
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from ._database import misuse
from ._sources import Connectable, DjangoDatabase

logger = logging.getLogger("holdfast")

# The watcher of each thread that is applying a batch. All greenlets would share a threading.local that is older than
# gevent's patch, and a task that `apply` starts would inherit a ContextVar.
_watchers: dict[int, "OtherConnections"] = {}


class OtherConnections:
    def __init__(self, own: Connectable) -> None:
        self._own = own
        self._reported: set[str] = set()
        if (module := sys.modules.get("sqlalchemy")) and not module.event.contains(module.engine.Engine, *_LISTENER):
            module.event.listen(module.engine.Engine, *_LISTENER)

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        thread = threading.get_ident()
        with contextlib.ExitStack() as wrappers:
            if "django.db" in sys.modules and sys.modules["django.conf"].settings.configured:
                for connection in sys.modules["django.db"].connections.all():
                    if DjangoDatabase(connection.alias) != self._own:
                        wrappers.enter_context(connection.execute_wrapper(self._on_django_statement))
            try:
                _watchers[thread] = self
                yield
            finally:
                _watchers.pop(thread, None)

    def on_sqlalchemy_begin(self, engine: Any) -> None:
        if engine.pool is getattr(self._own, "pool", None):
            raise misuse("'apply' must use the session that it is given. Another is outside the batch's transaction.")
        self._warn(
            "another connection through SQLAlchemy",
            "Give the receiver the engine, and use only the session that 'apply' gets.",
        )

    def _on_django_statement(
        self, execute: Callable[..., Any], sql: str, parameters: object, many: bool, context: Mapping[str, Any]
    ) -> Any:
        if isinstance(self._own, DjangoDatabase):
            remedy = f"Make your database router return '{self._own.alias}' inside a transaction, or call using()."
        else:
            remedy = "Give the receiver holdfast.DjangoDatabase(alias) instead of a connection."
        self._warn(f"the database '{context['connection'].alias}' through Django", remedy)
        return execute(sql, parameters, many, context)

    def _warn(self, connection: str, remedy: str) -> None:
        if connection not in self._reported:
            self._reported.add(connection)
            logger.warning(
                "'apply' has used %s, outside the transaction of its batch. A read there misses the batch's earlier "
                "entries, which can lose updates, and a retry repeats a write there. %s",
                connection,
                remedy,
            )


def _on_sqlalchemy_begin(connection: Any) -> None:
    if watcher := _watchers.get(threading.get_ident()):
        watcher.on_sqlalchemy_begin(connection.engine)


_LISTENER = ("begin", _on_sqlalchemy_begin)
