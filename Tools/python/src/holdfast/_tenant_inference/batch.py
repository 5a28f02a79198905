"""Ends or keeps the tenant of each entry, according to the statements that the entry has sent.

A tenant that an entry selects with SET LOCAL ends with that entry. One that it selects with SET stays, because
libraries such as django-pgschemas remember it, and do not send it again. Any other change ends with its entry too,
which takes a query after every entry.
"""

import logging
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field
from typing import Any

from .._database import Application, RepeatBatch
from .._postgres_batch import GUARD, HAS_GUARD, IN_TRANSACTION, STATE, PostgresBatch, Query
from .._postgres_constraints import MODES, Constraints
from .._postgres_settings import SAFETY_SETTINGS, TENANT_SETTINGS, USER_SETTINGS, Settings, assign, difference, subset
from .._writes import Entry
from .cursors import observing
from .functions import CAN_READ_FUNCTIONS, FINGERPRINT, changes_by_function
from .statements import ANY_SETTING, Change, Scope, changes_in_statement, is_called, scope_by_name

logger = logging.getLogger("holdfast")


@dataclass
class Inference:
    """What a receiver remembers between its batches."""

    # Whether `apply` has ever changed its tenant in a way that was not recognised.
    has_missed_a_change: bool = False
    # Whether the last batch has failed. An entry may have inherited such a tenant, which the error hides.
    has_failed: bool = False
    has_warned: bool = False
    can_read_functions: bool | None = None
    # A search of 1,000 functions takes longer than a small batch, so it is repeated only if their fingerprint changes.
    fingerprint: str | None = None
    functions: dict[str, set[Change]] = field(default_factory=dict)

    def warn_once(self) -> None:
        if not self.has_warned:
            self.has_warned = True
            logger.warning(
                "'apply' changes the role or the search path, and the receiver is guessing how long that tenant lasts. "
                "A wrong guess puts rows into another schema. Select the tenant in every entry, without a cache, and "
                "pass tenant_scope='entry' to the Receiver. If a library caches it, pass tenant_scope='connection', "
                "and let nothing else reset it, such as a pool's listener. See help(holdfast.Receiver)."
            )


@dataclass
class _History:
    """The recognised changes of one tenant setting in the current entry."""

    # The scope of the latest change.
    scope: Scope | None = None
    has_session_change: bool = False
    local_changes: int = 0
    # Whether the latest change is a SET whose value has not been read.
    is_unread: bool = False
    # The values that were read after a SET. They are read only if a local change may follow.
    session_values: list[str] = field(default_factory=list)
    # The local values that a SET has replaced. They return if that SET is rolled back or reverted.
    local_values: set[str] = field(default_factory=set)

    def explains(self, value: str) -> bool:
        """Whether a SET has given the setting this value."""
        if self.scope is not Scope.SESSION or value in self.local_values:
            return False
        return self.is_unread or value in self.session_values


class InferredScopeBatch(PostgresBatch):
    """`tenant` has the settings with which the first entry starts."""

    def __init__(self, connection: Any, query: Query, tenant: Settings, inference: Inference) -> None:
        follows_failure, inference.has_failed = inference.has_failed, True
        if follows_failure or inference.can_read_functions is None:
            [(inference.can_read_functions,)] = query(CAN_READ_FUNCTIONS)
        columns = ["'holdfast_applied'::regclass::oid", FINGERPRINT if inference.can_read_functions else "NULL"]
        super().__init__(connection, query, extra_columns=columns)
        self._connection, self._inference = connection, inference
        self._table, fingerprint = self._extra_values
        if fingerprint != inference.fingerprint:
            inference.functions = changes_by_function(query) if fingerprint else {}
            inference.fingerprint = fingerprint
        # A trigger can run these functions in any entry.
        indirect = {change for changes in inference.functions.values() for change in changes}
        self._indirect_local = {name for name, scope in indirect if scope is Scope.LOCAL}
        self._checks_entries = (
            inference.has_missed_a_change
            or follows_failure
            or not inference.can_read_functions
            or any(name in TENANT_SETTINGS for name, _ in indirect)
        )
        # The settings that any statement may change locally, without showing it in its text.
        self._unreliable = {name for name, scope in indirect if scope is not Scope.SESSION}
        if inference.has_missed_a_change or not inference.can_read_functions or ANY_SETTING in self._unreliable:
            self._unreliable = set(TENANT_SETTINGS)
        # The settings with which the next entry starts.
        self._next = self._own | tenant
        self._histories: defaultdict[str, _History] = defaultdict(_History)
        self._changed_safety_settings: set[str] = set()
        # The names that were neither read nor restored after the previous entry.
        self._unchecked: set[str] = set()
        self._possibly_changed = set()
        self._is_in_entry = False
        self._may_lack_guard = False
        self._may_have_new_constraints = False
        if changes := difference(self._next, self._own):
            self._prepare_entry(self._read_changes(after=assign(changes, is_local=True)))
            self._histories.clear()

    def apply_each(self, apply: Application, entries: Sequence[Entry]) -> None:
        def apply_observed(entry: Entry) -> None:
            self._is_in_entry = True
            apply(entry)
            self._is_in_entry = False

        with observing(self._connection, self._observe):
            super().apply_each(apply_observed, entries)

    def finish(self) -> Settings:
        tenant = super().finish()
        if difference(tenant, self._next):
            self._note_missed_change()
        if self._inference.has_missed_a_change and not self._checks_entries:
            raise RepeatBatch("An entry may have inherited the tenant of another.", "database")
        self._inference.has_failed = False
        return tenant

    def _observe(self, statement: str) -> None:
        if not self._is_in_entry:
            return
        if "close" in statement and "close all" in " ".join(statement.split()):
            self._may_lack_guard = True
        if "deferrable" in statement or "initially deferred" in statement:
            self._may_have_new_constraints = True
        if self._histories and self._unreliable:
            self._read_session_values(self._unreliable)
        direct, functions = changes_in_statement(statement), self._inference.functions
        if not direct and not functions:
            return
        called = [change for name in functions if is_called(name, statement) for change in functions[name]]
        scopes = scope_by_name([*direct, *called])
        # This comes first, because the statement's own SET has no value to read yet.
        if scopes.pop(ANY_SETTING, Scope.SESSION) is not Scope.SESSION:
            self._read_session_values(TENANT_SETTINGS)
        for name, scope in scopes.items():
            if name in SAFETY_SETTINGS:
                self._changed_safety_settings.add(name)
            else:
                self._record_change(name, scope, is_in_function=bool(called))

    def _record_change(self, name: str, scope: Scope, *, is_in_function: bool) -> None:
        """First reads the value that the statement is about to overwrite, if that matters."""
        self._inference.warn_once()
        history = self._histories[name]
        if scope is Scope.SESSION and history.local_changes > 1:
            # A rollback to a savepoint could bring back a local value that was never read.
            scope = Scope.UNKNOWN
        is_unchecked = history.scope is None and name in self._unchecked and not self._was_reset()
        if is_unchecked and self._read(name) not in (None, self._next[name]):
            self._note_missed_change()
        if scope is not Scope.SESSION:
            self._read_session_values([name])
            history.local_changes += 1
        elif history.scope in (Scope.LOCAL, Scope.UNKNOWN) or (is_in_function and name in self._unreliable):
            # A function may skip its SET, or restore the value that it has found.
            value = self._read(name)
            if value is not None and value not in history.session_values:
                history.local_values.add(value)
        history.scope = scope
        history.is_unread = scope is Scope.SESSION
        history.has_session_change |= history.is_unread
        self._possibly_changed.add(name)

    def _read_session_values(self, names: Collection[str]) -> None:
        """Reads what the entry's SET statements have assigned, before a local change can hide it."""
        for name, history in self._histories.items():
            if name in names and history.is_unread and (value := self._read(name)) is not None:
                history.is_unread = False
                if value not in history.local_values:
                    history.session_values.append(value)

    def _read(self, name: str) -> str | None:
        """Returns None if the connection cannot run a query at the moment."""
        if self._info.transaction_status != IN_TRANSACTION or getattr(self._info, "pipeline_status", 0):
            return None
        return str(self._query(f"SELECT current_setting('{name}')")[0][0])

    def _end_entry(self) -> str:
        """This sends nothing, unless the entry may have changed a setting or there are deferrable constraints."""
        if self._may_have_new_constraints:
            self._may_have_new_constraints = False
            self._constraints = Constraints(self._query, *self._query(MODES)[0])
        # The check comes first, because deferred triggers must see the settings of their own entry.
        statements = self._constraints.check
        needs_reading = self._checks_entries
        if self._was_reset():
            needs_reading = True
            self._histories.setdefault("search_path", _History(Scope.SESSION, is_unread=True))
        self._unchecked = set(TENANT_SETTINGS)
        if self._histories:
            if statements:
                self._read_session_values(self._unreliable)
            local = {name for name, history in self._histories.items() if history.scope is not Scope.SESSION}
            statements += self._undo(local)
            self._unchecked -= local
            needs_reading |= any(history.has_session_change for history in self._histories.values())
        if self._changed_safety_settings:
            statements += assign(subset(self._own, self._changed_safety_settings), is_local=True)
            self._changed_safety_settings.clear()
        if needs_reading:
            statements = self._read_changes(after=statements)
            self._unchecked = set()
        self._histories.clear()
        if self._may_lack_guard:
            self._may_lack_guard = False
            statements += "" if self._query(f"SELECT {HAS_GUARD}") == [(True,)] else GUARD
        return statements

    def _undo(self, names: Collection[str]) -> str:
        """The statements that return these settings to the value of their last SET, in this entry or an earlier one."""
        for name in names:
            if values := self._histories[name].session_values:
                self._next[name] = values[-1]
        self._possibly_changed.update(names)
        # With LOCAL, a SET that was not recognised would return at the commit.
        return assign(subset(self._next, names), is_local=False)

    def _read_changes(self, *, after: str) -> str:
        """Adopts the session's tenant, and returns the statements that prepare the next entry.

        That entry may read shared tables before it selects its own tenant. The receiver's table stands for those.
        """
        [(*state, is_permitted, is_visible)] = self._query(
            f"{after} SELECT {STATE}, has_table_privilege({self._table}::oid, 'INSERT'), "
            f"pg_table_is_visible({self._table}::oid)"
        )
        current, statements = self._settings_in(state), ""
        if unexplained := self._unexplained_changes(current):
            return self._read_changes(after=self._undo(unexplained))
        if not is_permitted:
            user = difference(subset(self._own, USER_SETTINGS), current)
            statements = assign(user, is_local=False)
            current |= user
        self._next = self._own | {name: current[name] for name in TENANT_SETTINGS}
        path, own_path = current["search_path"], self._own["search_path"]
        if not is_visible and not f", {path}".endswith(f", {own_path}"):
            self._next["search_path"] = f"{path}, {own_path}" if path else own_path
        return statements + assign(difference(self._next, current), is_local=True)

    def _unexplained_changes(self, current: Settings) -> set[str]:
        changed = {name for name in TENANT_SETTINGS if current[name] != self._next[name]}
        unexplained = {name for name in changed if not self._histories[name].explains(current[name])}
        # Setting the user resets the role.
        if current["role"] == "none" and self._histories["session_authorization"].scope is Scope.SESSION:
            unexplained.discard("role")
        for name in unexplained:
            self._inference.warn_once()
            if current[name] not in self._histories[name].local_values and name not in self._indirect_local:
                self._note_missed_change()
        return unexplained

    def _note_missed_change(self) -> None:
        self._inference.has_missed_a_change = True
        self._inference.warn_once()

    def _role_switch(self) -> tuple[str, str]:
        user = difference(subset(self._own, USER_SETTINGS), self._next)
        return assign(user, is_local=True), assign(subset(self._next, user), is_local=True)
