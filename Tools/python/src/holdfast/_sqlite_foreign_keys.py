"""Checks SQLite's deferred foreign keys in the middle of a transaction.

`PRAGMA foreign_key_check` scans whole tables, which is too slow after every entry. SQLite counts the violations of a
transaction, but sqlite3 cannot read that count. However, when a reference is removed, SQLite looks up its parent only
if the count is not zero. A temporary table with a collation of ours reveals that lookup, and only then does the scan
run. Without that optimisation in SQLite, the check would be slow but still correct.
"""

import os
import sqlite3
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

PROBE = (
    "CREATE TEMP TABLE IF NOT EXISTS holdfast_parent (id TEXT COLLATE holdfast_probe PRIMARY KEY)",
    """CREATE TEMP TABLE IF NOT EXISTS holdfast_child (
        id INTEGER PRIMARY KEY, parent TEXT REFERENCES holdfast_parent DEFERRABLE INITIALLY DEFERRED
    )""",
    "INSERT OR IGNORE INTO temp.holdfast_parent VALUES ('parent')",
    "INSERT OR IGNORE INTO temp.holdfast_child VALUES (1, NULL)",
)

_has_compared = ContextVar[bool]("holdfast_has_compared")


class ForeignKeys:
    """Create it inside a transaction, on a connection that enforces foreign keys."""

    def __init__(self, connection: sqlite3.Connection, query: Callable[[str], list[Any]]) -> None:
        self._query = query
        # A collation cannot be replaced while any cursor has unread rows.
        if not query("SELECT 1 FROM pragma_collation_list WHERE name = 'holdfast_probe'"):
            connection.create_collation("holdfast_probe", _compare)
        for statement in PROBE:
            query(statement)

    def check(self) -> None:
        """Does what a commit would do: it raises if a key is violated, and turns `defer_foreign_keys` off."""
        self._query("UPDATE temp.holdfast_child SET parent = 'parent'")
        _has_compared.set(False)
        self._query("UPDATE temp.holdfast_child SET parent = NULL")
        if _has_compared.get() and self._scan_confirms():
            raise sqlite3.IntegrityError("FOREIGN KEY constraint failed at the end of an entry")
        # Setting the pragma discards all prepared statements, even if its value stays the same.
        if self._query("PRAGMA defer_foreign_keys") == [(1,)]:
            self._query("PRAGMA defer_foreign_keys = OFF")

    def _scan_confirms(self) -> bool:
        # With another text_factory, the names are bytes.
        schemas = [os.fsdecode(name).replace('"', '""') for _, name, _ in self._query("PRAGMA database_list")]
        try:
            return any(self._query(f'PRAGMA "{name}".foreign_key_check') for name in schemas)
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode != sqlite3.SQLITE_ERROR:
                raise
            # A malformed key in any table prevents the scan, so the count decides alone.
            return True


def _compare(first: str, second: str) -> int:
    _has_compared.set(True)
    return (first > second) - (first < second)
