"""Applies batches on one process's connection, once each and in order."""

import contextlib
import sqlite3
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from . import _tables
from ._database import Database, SQLite
from ._errors import Error, Rejected, Unavailable
from ._writes import Entry

# A commit in this process wakes the batches that wait. Those of other workers are seen only by polling.
POLL_SECONDS = 0.01
HOLD_SECONDS_MAX = 20


def driver_for(connection: object) -> Database:
    if isinstance(connection, sqlite3.Connection):
        return SQLite(connection)
    if (psycopg := sys.modules.get("psycopg")) and isinstance(connection, psycopg.Connection):
        from ._postgres import Postgres

        return Postgres(connection)
    raise TypeError(f"A receiver needs a sqlite3.Connection or a psycopg.Connection, not {type(connection).__name__}.")


class Applier:
    def __init__(
        self, connect: Callable[[], object], owns_connection: bool, apply: Callable[[Any, Entry], object]
    ) -> None:
        self._connect, self._owns_connection, self._apply = connect, owns_connection, apply
        # The condition gives the connection to one thread at a time.
        self._turn = threading.Condition()
        self._database: Database | None = None

    def close(self) -> None:
        with self._turn:
            database, self._database = self._database, None
            if database and self._owns_connection:
                database.close()

    def wait_for(self, stream: str, position: int, patience: float) -> bool:
        """Returns whether the stream has reached the position; gives up after `patience` seconds without progress."""
        started = progressed = time.monotonic()
        known = -1
        with self._turn:
            while True:
                with self._connected() as database:
                    current, now = _tables.stream_position(database, stream), time.monotonic()
                if current >= position:
                    return True
                if current > known:
                    known, progressed = current, now
                if now - progressed >= patience or now - started >= HOLD_SECONDS_MAX:
                    return False
                self._turn.wait(POLL_SECONDS)

    def commit(self, entries: Sequence[Entry], epoch: int, stream: str = "") -> int:
        """Applies the new entries in one transaction, and returns their number."""
        with self._turn, self._connected() as database:
            new: list[Entry] = []
            try:
                with database.transaction():
                    _tables.lock(database, epoch)
                    if stream and entries:
                        _tables.advance_stream(database, stream, entries[-1].position)
                    new = _tables.claim(database, entries)
                    database.apply_each(self._apply, new)
            except Exception as error:
                # A rejection can make a dead letter, so only `apply` and the constraints of its commit can cause one.
                if not new or isinstance(error, (Error, OSError, MemoryError, *database.transient_errors)):
                    raise
                where = f"positions {new[0].position} to {new[-1].position} of region '{new[0].region}'"
                raise Rejected(f"Rolled back {where}: {type(error).__name__}: {error}", "applyFailed") from error
            self._turn.notify_all()
            return len(new)

    @contextlib.contextmanager
    def _connected(self) -> Iterator[Database]:
        """Connects if necessary. After a failure of the database, the next call connects again."""
        try:
            if self._database is None:
                self._database = driver_for(self._connect())
                self._database.prepare(_tables.TABLES)
            yield self._database
        except Rejected:
            raise
        except Exception as error:
            self.close()
            raise Unavailable(f"The receiver cannot commit: {error}", "database") from error
