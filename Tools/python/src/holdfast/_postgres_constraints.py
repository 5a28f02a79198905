"""Checks PostgreSQL's deferred constraints in the middle of a transaction."""

import contextlib
from collections.abc import Callable
from typing import Any

from ._causes import sqlstate

# Whether any deferrable constraint is initially deferred, and whether any is not. Both are null if there is none.
MODES = "SELECT bool_or(condeferred), bool_or(NOT condeferred) FROM pg_constraint WHERE condeferrable"
INITIALLY_IMMEDIATE = """
    SELECT format('%s.%I', connamespace::regnamespace, conname) FROM pg_constraint
    WHERE condeferrable AND has_schema_privilege(connamespace, 'USAGE') AND NOT pg_is_other_temp_schema(connamespace)
    GROUP BY connamespace, conname HAVING NOT bool_or(condeferred)
"""
# A constraint or its schema is gone, it is no longer deferrable, or the role may not use its schema.
OUTDATED_NAME_STATES = ("42704", "3F000", "42809", "42501")


class Constraints:
    """The deferrable constraints during one batch. Create it with the row of `MODES`.

    No statement returns the constraints to their declared modes. So if any is initially deferred, `check` defers all,
    and `restore_modes` makes the others immediate again by name.
    """

    def __init__(self, query: Callable[[str], list[Any]], has_deferred: bool, has_immediate: bool) -> None:
        self._query = query
        self._immediate = self._look_up() if has_deferred and has_immediate else ""
        # The statements that check an entry, which the caller can send together with its own.
        self.check = "SET CONSTRAINTS ALL IMMEDIATE;" if has_deferred or has_immediate else ""
        if has_deferred:
            self.check += "SET CONSTRAINTS ALL DEFERRED;"

    @property
    def needs_names(self) -> bool:
        return bool(self._immediate)

    def restore_modes(self, *, after: str, before: str) -> None:
        """Runs the statements of `after` and `before` in the same round trip. Call it only if `needs_names`."""
        try:
            self._query(f"{after} SAVEPOINT holdfast_modes; {self._immediate} RELEASE holdfast_modes; {before}")
        except Exception as error:
            if sqlstate(error) not in OUTDATED_NAME_STATES or not self._roll_back_to_savepoint():
                raise
            self._immediate = self._look_up()
            self._query(f"{self._immediate} RELEASE holdfast_modes; {before}")

    def _look_up(self) -> str:
        names = ", ".join(name for (name,) in self._query(INITIALLY_IMMEDIATE))
        return f"SET CONSTRAINTS {names} IMMEDIATE;" if names else ""

    def _roll_back_to_savepoint(self) -> bool:
        """Returns false if the error came before the savepoint, for example from a deferred trigger."""
        with contextlib.suppress(Exception):
            self._query("ROLLBACK TO holdfast_modes")
            return True
        return False
