"""Ends each entry of a batch on PostgreSQL as a commit would, and keeps it from ending the transaction.

A tenant that an entry selects with SET LOCAL ends with that entry. One that it selects with SET stays, because
libraries such as django-pgschemas remember it, and do not send it again. A change that the receiver has not
recognised ends with its entry too, which takes a query after every entry.
"""

import time
from collections.abc import Callable, Mapping
from typing import Any

from ._database import ENDED_TRANSACTION, RepeatBatch, misuse
from ._postgres_constraints import MODES, Constraints
from ._postgres_functions import FunctionCache
from ._postgres_statements import SAFETY_SETTINGS, TENANT_SETTINGS, assignments, is_called

Settings = dict[str, str]

# libpq's status of a transaction that is open and has not failed.
IN_TRANSACTION = 2
# A long batch that needs no statements must not look like a frozen worker.
KEEPALIVE_SECONDS = 0.1
# A commit has to evaluate a cursor WITH HOLD. This query fails, which turns the commit into a rollback.
GUARD = "DECLARE holdfast_guard CURSOR WITH HOLD FOR SELECT current_setting('holdfast_guard' || random());"
HAS_GUARD = "EXISTS (SELECT FROM pg_cursors WHERE name = 'holdfast_guard')"
# This setting has no effect on a running transaction. Since PostgreSQL 14, the server reports its changes, so RESET ALL
# and the end of the transaction show without a query, even if `apply` has begun another one.
MARKER = "default_transaction_read_only"
USER_SETTINGS = {"session_authorization", "role"}
TRACKED = (*TENANT_SETTINGS, *SAFETY_SETTINGS, MARKER)
STATE = "txid_current(), " + ", ".join(f"current_setting('{name}')" for name in TRACKED)


def assign(settings: Mapping[str, str], *, is_local: bool) -> str:
    """Statements that change the settings. They have no parameters, so they can share a round trip with others."""
    escaped = {name: value.replace("\\", "\\\\").replace("'", "''") for name, value in settings.items()}
    return "".join(f"SELECT set_config('{name}', E'{value}', {is_local});" for name, value in escaped.items())


def difference(wanted: Settings, current: Settings) -> Settings:
    names = {name for name in wanted if wanted[name] != current[name]}
    return _subset(wanted, names)


def _subset(settings: Settings, names: set[str]) -> Settings:
    """Changing the user resets the role, so the role is then included."""
    has_user = "session_authorization" in names
    return {name: value for name, value in settings.items() if name in names or (name == "role" and has_user)}


class PostgresBatch:
    """Create it under the receiver's own settings.

    `tenant` has those with which the first entry starts. `functions` is None if the receiver may not read them.
    """

    def __init__(
        self,
        info: Any,
        query: Callable[[str], list[Any]],
        tenant: Settings,
        functions: FunctionCache | None,
        *,
        checks_entries: bool,
    ) -> None:
        self._info, self._query = info, query
        subquery = functions.subquery() if functions else "SELECT NULL, NULL"
        [(self._transaction, *values, self._table, fingerprint, bodies, has_deferred, has_immediate)] = query(
            f"SET LOCAL {MARKER} = on; {GUARD} "
            f"SELECT {STATE}, 'holdfast_applied'::regclass::oid, * FROM ({subquery}) AS functions, ({MODES}) AS modes"
        )
        if functions:
            functions.update(fingerprint, bodies)
        self._functions = functions.changes if functions else []
        # A trigger or a nested call can run these functions in any entry.
        indirect = {change for _, change in self._functions if change[0] in TENANT_SETTINGS}
        self._indirect_local = {name for name, is_local in indirect if is_local}
        self._indirect_lasting = {name for name, _ in indirect} - self._indirect_local
        self._checks_entries = checks_entries or bool(indirect) or functions is None
        self._constraints = Constraints(query, has_deferred, has_immediate)
        self._marker = info.parameter_status(MARKER)
        self._last_keepalive = time.monotonic()
        self._own: Settings = dict(zip(TRACKED, values))
        # The settings with which the next entry starts.
        self._next = self._own | tenant
        # The names that the current entry has set with LOCAL, and without it.
        self._local: set[str] = set()
        self._lasting: set[str] = set()
        # The local values that the current entry had before a SET without LOCAL.
        self._replaced: Settings = {}
        # The names that were neither read nor restored after the previous entry.
        self._unchecked: set[str] = set()
        self._is_in_entry = False
        self._may_lack_guard = False
        self._may_have_new_constraints = False
        self.has_missed_a_change = False
        if changes := difference(self._next, self._own):
            self._restore_modes(after=self._read_changes(after=assign(changes, is_local=True)))

    def begin_entry(self) -> None:
        self._is_in_entry = True

    def observe(self, statement: str) -> None:
        if not self._is_in_entry:
            return
        if "close" in statement and "close all" in " ".join(statement.split()):
            self._may_lack_guard = True
        if "deferrable" in statement or "initially deferred" in statement:
            self._may_have_new_constraints = True
        changes: list[tuple[str, bool]] = []
        if "set" in statement:
            changes += assignments(statement, is_procedural=statement.lstrip().startswith("do"))
        for function, change in self._functions:
            if function in statement and is_called(function, statement):
                changes.append(change)
        for name, is_local in changes:
            if name in TENANT_SETTINGS:
                self._read_before_change(name, is_local=is_local)
            if is_local:
                self._local.add(name)
            else:
                self._local.discard(name)
                self._lasting.add(name)

    def _read_before_change(self, name: str, *, is_local: bool) -> None:
        """Reads a setting that a statement is about to overwrite, if the old value matters."""
        if self._info.transaction_status != IN_TRANSACTION or getattr(self._info, "pipeline_status", 0):
            return
        statement = f"SELECT current_setting('{name}')"
        if name in self._local:
            if not is_local:
                [(self._replaced[name],)] = self._query(statement)
        elif name in self._lasting:
            if is_local and (value := self._query(statement)[0][0]) != self._replaced.get(name):
                self._next[name] = value
        elif name in self._unchecked and not self._was_reset():
            self.has_missed_a_change |= self._query(statement) != [(self._next[name],)]

    def _was_reset(self) -> bool:
        return bool(self._info.parameter_status(MARKER) != self._marker)

    def end_entry(self) -> None:
        """This sends nothing, unless the entry may have changed a setting or there are deferrable constraints."""
        self._is_in_entry = False
        # After a swallowed error, PostgreSQL would turn COMMIT into a rollback without reporting it.
        if self._info.transaction_status != IN_TRANSACTION:
            raise misuse(ENDED_TRANSACTION)
        if self._may_have_new_constraints:
            self._may_have_new_constraints = False
            self._constraints = Constraints(self._query, *self._query(MODES)[0])
        # The check comes first, because deferred triggers must see the settings of their own entry.
        statements = self._constraints.check
        self._unchecked = set(TENANT_SETTINGS) - self._local
        if self._local:
            # A trigger that saves the tenant and restores it without LOCAL has made it the session's value.
            may_last = bool(self._local & self._indirect_lasting)
            statements += assign(_subset(self._next, self._local), is_local=not may_last)
            self._local.clear()
        if self._was_reset():
            self._lasting.add("search_path")
        if self._lasting or self._checks_entries:
            statements = self._read_changes(after=statements)
            self._lasting, self._replaced, self._unchecked = set(), {}, set()
        if self._may_lack_guard:
            self._may_lack_guard = False
            statements += "" if self._query(f"SELECT {HAS_GUARD}") == [(True,)] else GUARD
        if (now := time.monotonic()) - self._last_keepalive > KEEPALIVE_SECONDS:
            self._last_keepalive = now
            statements = statements or "SELECT;"
        self._restore_modes(after=statements)

    def finish(self) -> Settings:
        """Restores the receiver's own settings until the commit, and returns the tenant that the entries have left."""
        # This checks the constraints that a function has created, or that a migration has added during the batch.
        [(*state, has_guard)] = self._query(f"SET CONSTRAINTS ALL IMMEDIATE; SELECT {STATE}, {HAS_GUARD}")
        current = self._settings_in(state)
        statements = assign(difference(self._own, current), is_local=True)
        if statements := statements + ("CLOSE holdfast_guard" if has_guard else ""):
            self._query(statements)
        tenant = {name: current[name] for name in TENANT_SETTINGS}
        self.has_missed_a_change |= bool(difference(tenant, self._next))
        if self.has_missed_a_change and not self._checks_entries:
            raise RepeatBatch("An entry may have inherited the tenant of another.", "database")
        return tenant

    def _restore_modes(self, *, after: str) -> None:
        """Uses the receiver's own role, because that of a tenant may not name the constraints of the others."""
        if self._constraints.needs_names:
            user = difference(_subset(self._own, USER_SETTINGS), self._next)
            tenant = assign(_subset(self._next, set(user)), is_local=True)
            self._constraints.restore_modes(after=after + assign(user, is_local=True), before=tenant)
        elif after:
            self._query(after)

    def _read_changes(self, *, after: str) -> str:
        """Adopts the session's tenant, and returns the statements that prepare the next entry.

        That entry may read shared tables before it selects its own tenant. The receiver's table stands for those.
        """
        [(*state, is_permitted, is_visible)] = self._query(
            f"{after} SELECT {STATE}, has_table_privilege({self._table}::oid, 'INSERT'), "
            f"pg_table_is_visible({self._table}::oid)"
        )
        current, statements = self._settings_in(state), ""
        if unwanted := self._unwanted_changes(current):
            # Their scope is unknown, and one without LOCAL would return at the commit.
            return self._read_changes(after=assign(_subset(self._next, unwanted), is_local=False))
        if not is_permitted:
            user = difference(_subset(self._own, USER_SETTINGS), current)
            statements = assign(user, is_local=False)
            current |= user
        self._next = self._own | {name: current[name] for name in TENANT_SETTINGS}
        path, own_path = current["search_path"], self._own["search_path"]
        if not is_visible and not f", {path}".endswith(f", {own_path}"):
            self._next["search_path"] = f"{path}, {own_path}" if path else own_path
        return statements + assign(difference(self._next, current), is_local=True)

    def _unwanted_changes(self, current: Settings) -> set[str]:
        changed = {name for name in TENANT_SETTINGS if current[name] != self._next[name]}
        unexplained = changed - _subset(current, self._lasting | self._indirect_lasting).keys()
        self.has_missed_a_change |= bool(unexplained - self._indirect_local)
        # Such a SET was rolled back or reverted.
        return unexplained | {name for name in changed if current[name] == self._replaced.get(name)}

    def _settings_in(self, state: list[Any]) -> Settings:
        transaction, *values = state
        if transaction != self._transaction:
            raise misuse(ENDED_TRANSACTION)
        return dict(zip(TRACKED, values))
