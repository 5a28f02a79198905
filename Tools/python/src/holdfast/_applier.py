"""Applies the batches of one process, once each and in order."""

import contextlib
import logging
import sys
import threading
import time
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from . import _tables
from ._causes import is_caused_by_write
from ._database import LOCK_SECONDS, Application, Database, Source, Value
from ._errors import Error, Rejected, Unavailable
from ._other_connections import OtherConnections
from ._sequences import Sequences
from ._writes import Entry, Identity

logger = logging.getLogger("holdfast")

# A commit in this process wakes the batches that wait. Those of other workers are seen only by polling.
POLL_SECONDS = 0.01
HOLD_SECONDS_MAX = 20
LISTED_COLUMNS_MAX = 200


class Commit(NamedTuple):
    covered: int
    """The number of entries that the database now has, counted from the first."""
    new: int
    """The number of entries that were applied."""
    lacks_confirmed: bool
    highest_epoch: int


class Applier:
    def __init__(self, source: Source, other_connections: OtherConnections, excluded_columns: Collection[str]) -> None:
        self._source, self._other_connections = source, other_connections
        self._excluded_columns = excluded_columns
        self._sequences = Sequences(excluded_columns)
        # The lock gives the source to one thread at a time. It is an RLock, because that knows its owner.
        self._lock = threading.RLock()
        self._has_tables = False
        self._has_checked_schema = False
        self._may_cache_tenant = False
        # Each commit sets this event and replaces it.
        self._committed = threading.Event()

    def close(self) -> None:
        with self._lock:
            self._disconnect()

    def wait_for(self, stream: str, position: int, patience: float) -> bool:
        """Returns whether the stream has reached the position; gives up after `patience` seconds without progress."""

        def read() -> int:
            return self._run(lambda database, _: _tables.stream_position(database, stream), is_writing=False)

        started = progressed = time.monotonic()
        known = -1
        while True:
            committed = self._committed
            current = self._with_source(read)
            if current >= position:
                return True
            now = time.monotonic()
            if current > known:
                known, progressed = current, now
            if now - progressed >= patience or now - started >= HOLD_SECONDS_MAX:
                return False
            committed.wait(POLL_SECONDS)

    def commit(
        self, entries: Sequence[Entry], epoch: int, stream: str = "", confirmed: Identity | None = None
    ) -> Commit:
        """Applies the new entries. `confirmed` is a write that the database should have.

        That takes one transaction, unless the database ends it early. Each remaining entry then gets its own.
        """
        first = self._commit_prefix(entries, epoch, stream, confirmed)
        later = sum(self._commit_prefix([entry], epoch, stream, None).new for entry in entries[first.covered :])
        return first._replace(covered=len(entries), new=first.new + later)

    def _commit_prefix(self, entries: Sequence[Entry], epoch: int, stream: str, confirmed: Identity | None) -> Commit:
        """Runs one transaction, which covers at least the first entry."""
        # A rejection can make a dead letter, so this is empty while the receiver works on its own tables.
        suspects: list[Entry] = []

        def work(database: Database, application: Application) -> Commit:
            self._may_cache_tenant = database.may_cache_tenant
            highest_epoch = _tables.lock(database, epoch)
            lacks_confirmed = confirmed is not None and _tables.lacks(database, confirmed)
            claim, covered = _tables.Claim(database, entries), len(entries)
            if claim.new:
                with self._other_connections.watching(database):
                    suspects[:] = claim.new
                    applied = database.apply_each(application, claim.new)
                    suspects.clear()
                database.check_sequences(self._sequences)
                if applied < len(claim.new):
                    covered = entries.index(claim.new[applied])
                    claim = _tables.Claim(database, entries[:covered])
                # This comes last, so that a commit which gets past the guard cannot mark unapplied entries as applied.
                claim.store()
            if stream and entries:
                _tables.advance_stream(database, stream, entries[covered - 1].position)
            suspects[:] = claim.new
            return Commit(covered, len(claim.new), lacks_confirmed, highest_epoch)

        def write() -> Commit:
            outside = sys.exception()
            try:
                result = self._run(work, is_writing=True)
            except Exception as error:
                if not suspects or isinstance(error, Error) or not is_caused_by_write(error, outside):
                    raise
                where = f"positions {suspects[0].position} to {suspects[-1].position} of region '{suspects[0].region}'"
                raise Rejected(f"Rolled back {where}: {type(error).__name__}: {error}", "applyFailed") from error
            committed, self._committed = self._committed, threading.Event()
            committed.set()
            return result

        return self._with_source(write)

    def _run(self, work: Callable[[Database, Application], Value], *, is_writing: bool) -> Value:
        def in_transaction(database: Database, application: Application) -> Value:
            with database.transaction(is_writing=is_writing):
                return work(database, application)

        return self._source.run(in_transaction)

    def _with_source(self, action: Callable[[], Value]) -> Value:
        # A signal handler can raise just after acquire() has succeeded, so only the lock knows whether it is held.
        try:
            if self._lock.acquire(timeout=LOCK_SECONDS):
                return self._with_tables(action)
            raise Unavailable(f"The receiver has been busy with another batch for {LOCK_SECONDS} s.", "database")
        finally:
            try:
                self._lock.release()
            except RuntimeError:
                pass

    def _with_tables(self, action: Callable[[], Value]) -> Value:
        """After a failure of the database, the next call connects again."""
        try:
            if not self._has_tables:
                self._run(lambda database, _: database.prepare(_tables.TABLES), is_writing=True)
                self._has_tables = True
            if not self._has_checked_schema:
                self._has_checked_schema = True
                self._warn_about_generated_columns()
            return action()
        except Rejected:
            # The rollback may have undone a SET that the application has cached for this connection.
            if self._may_cache_tenant:
                with contextlib.suppress(Exception):
                    self._disconnect()
            raise
        except Exception as error:
            with contextlib.suppress(Exception):
                self._disconnect()
            raise Unavailable(f"The receiver cannot commit: {error}", "database") from error

    def _warn_about_generated_columns(self) -> None:
        try:
            columns = sorted(self._run(lambda database, _: database.generated_columns(), is_writing=False))
        except Exception:
            logger.warning(
                "The check for generated values has failed, and is repeated at the next start", exc_info=True
            )
            return
        columns = [name for name in columns if name not in self._excluded_columns]
        if len(columns) > LISTED_COLUMNS_MAX:
            columns[LISTED_COLUMNS_MAX:] = [f"and {len(columns) - LISTED_COLUMNS_MAX} more"]
        if columns:
            logger.warning(
                "These columns get times or random values, which can differ between regions: %s. "
                "If 'apply' inserts into their tables, choose the values before you append, and put them in the write. "
                "If they may differ, name the columns in the Receiver's option excluded_columns.",
                ", ".join(columns),
            )

    def _disconnect(self) -> None:
        self._has_tables = False
        self._source.close()
