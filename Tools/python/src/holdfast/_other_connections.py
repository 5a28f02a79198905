"""Refuses a batch if `apply` uses an ORM on a connection that is not the batch's.

A read there misses the earlier entries of the batch, which loses updates, and each retry repeats a write there.
"""

import contextlib
import sys
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any, NoReturn

from ._database import Database, misuse
from ._errors import Unavailable
from ._sources import Connectable, DjangoDatabase

# The watch of each thread that is applying a batch. All greenlets would share a threading.local that is older than
# gevent's patch, and a task that `apply` starts would inherit a ContextVar.
_watches: dict[int, "_Watch"] = {}


class OtherConnections:
    def __init__(self, own: Connectable, excluded: Collection[str]) -> None:
        self._own, self._excluded = own, excluded
        # Adding a listener is safest before other threads use SQLAlchemy.
        _listen_to_sqlalchemy()

    @contextlib.contextmanager
    def watching(self, database: Database) -> Iterator[None]:
        _listen_to_sqlalchemy()
        thread, watch = threading.get_ident(), _Watch(self._own, database, self._excluded)
        with contextlib.ExitStack() as wrappers:
            if "django.db" in sys.modules and sys.modules["django.conf"].settings.configured:
                for connection in sys.modules["django.db"].connections.all():
                    if DjangoDatabase(connection.alias) != self._own and connection.alias not in self._excluded:
                        wrappers.enter_context(connection.execute_wrapper(watch.on_django_statement))
            try:
                _watches[thread] = watch
                yield
            except Exception:
                # `apply` may have caught the refusal, and failed for lack of the statement's result.
                if watch.refusal is None:
                    raise
            finally:
                _watches.pop(thread, None)
        if watch.refusal is not None:
            raise watch.refusal


class _Watch:
    """The calls of `apply` in one transaction. A refused statement does not run."""

    def __init__(self, own: Connectable, database: Database, excluded: Collection[str]) -> None:
        self._own, self._database, self._excluded = own, database, excluded
        self.refusal: Unavailable | None = None

    def on_sqlalchemy_use(self, bind: Any) -> None:
        """`bind` is an engine or a connection."""
        engine = bind.engine
        if bind is not engine and self._database.runs_on(bind.connection.driver_connection):
            return
        if engine.pool is getattr(self._own, "pool", None):
            self._refuse("'apply' must use the session that it is given. Another is outside the batch's transaction.")
        if (name := engine.url.database or engine.name) in self._excluded:
            return
        remedy = "Use only the session that 'apply' gets, and do not commit it."
        if not hasattr(self._own, "raw_connection"):
            remedy = f"Give the Receiver that engine instead of its current database. {remedy}"
        self._refuse_database(name, "SQLAlchemy", remedy)

    def on_django_statement(
        self, execute: Callable[..., Any], sql: str, parameters: object, many: bool, context: Mapping[str, Any]
    ) -> Any:
        if self._database.runs_on(context["connection"].connection):
            return execute(sql, parameters, many, context)
        alias = context["connection"].alias
        if isinstance(self._own, DjangoDatabase):
            own = self._own.alias
            remedy = (
                f"Call using({own!r}), or make your database router return {own!r} whenever "
                f"django.db.transaction.get_connection({own!r}).in_atomic_block is true."
            )
        else:
            remedy = f"Give the Receiver holdfast.DjangoDatabase({alias!r}) instead of its current database."
        self._refuse_database(alias, "Django", remedy)

    def _refuse_database(self, name: str, library: str, remedy: str) -> NoReturn:
        self._refuse(
            f"'apply' has used the database {name!r} through {library}, outside the transaction of its batch. A read "
            f"there misses the batch's earlier entries, and a retry repeats a write there. {remedy} If that database "
            f"holds no replicated data, add it to the Receiver's option: excluded_databases={[name]}."
        )

    def _refuse(self, message: str) -> NoReturn:
        self.refusal = self.refusal or misuse(message)
        raise self.refusal


def _on_statement(connection: Any, *_: object) -> None:
    if watch := _watches.get(threading.get_ident()):
        watch.on_sqlalchemy_use(connection)


def _on_attach(session: Any, instance: object) -> None:
    """An object that is added to another session causes no statement, and would be lost without an error."""
    if watch := _watches.get(threading.get_ident()):
        try:
            bind = session.get_bind(type(instance))
        except Exception:  # noqa: BLE001
            # The session has no database, or needs more to choose one. Its statements are still watched.
            return
        watch.on_sqlalchemy_use(bind)


def _listen_to_sqlalchemy() -> None:
    """SQLAlchemy is optional, and the application may import it after it has created the receiver."""
    # The event `begin` would miss a session whose transaction is older than the batch.
    for module, target, name, listener in [
        ("sqlalchemy.engine", "Engine", "before_cursor_execute", _on_statement),
        ("sqlalchemy.orm", "Session", "before_attach", _on_attach),
    ]:
        if kind := getattr(sys.modules.get(module), target, None):
            event = sys.modules["sqlalchemy.event"]
            if not event.contains(kind, name, listener):
                event.listen(kind, name, listener)
