"""Warns if `apply` writes through an ORM on a connection that is not the batch's.

This is not an error, because the ORM may serve another database, in which the user accepts repeated effects.
"""

import contextlib
import logging
import sys
import threading
from collections.abc import Callable, Iterator
from typing import Any

logger = logging.getLogger("holdfast")

# `watch` belongs to the receiver whose batch this thread is applying.
_applying = threading.local()


class StrayWrites:
    def __init__(self, own_alias: str | None) -> None:
        self._own_alias, self._has_warned = own_alias, False
        if (module := sys.modules.get("sqlalchemy")) and not module.event.contains(module.engine.Engine, *_LISTENER):
            module.event.listen(module.engine.Engine, *_LISTENER)

    @contextlib.contextmanager
    def watching(self) -> Iterator[None]:
        with contextlib.ExitStack() as wrappers:
            if "django.db" in sys.modules and sys.modules["django.conf"].settings.configured:
                for connection in sys.modules["django.db"].connections.all():
                    if connection.alias != self._own_alias:
                        wrappers.enter_context(connection.execute_wrapper(self._on_django_statement))
            _applying.watch = self
            wrappers.callback(setattr, _applying, "watch", None)
            yield

    def _on_django_statement(self, execute: Callable[..., Any], statement: object, *rest: object) -> Any:
        if not str(statement).lstrip().upper().startswith("SELECT"):
            self.warn("Django", "holdfast.DjangoDatabase(alias)")
        return execute(statement, *rest)

    def warn(self, orm: str, remedy: str) -> None:
        if not self._has_warned:
            self._has_warned = True
            logger.warning(
                "'apply' has written through %s, outside the transaction of its batch, so a retry repeats that change. "
                "To apply it exactly once, give the receiver %s instead of a connection.",
                orm,
                remedy,
            )


def _on_sqlalchemy_commit(_connection: object) -> None:
    if watch := getattr(_applying, "watch", None):
        watch.warn("SQLAlchemy", "the engine")


_LISTENER = ("commit", _on_sqlalchemy_commit)
