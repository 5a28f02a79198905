"""Finds the settings that a PostgreSQL schema reads, such as the `app.tenant` of a policy for row security.

PostgreSQL cannot list custom settings, so this looks for calls of `current_setting` with a constant name. A function
that calls it with any other argument counts as another name for it.
"""

import logging
import re
from typing import NamedTuple

from ._causes import sqlstate
from ._postgres_batch import Query
from ._postgres_settings import STANDARD_SETTINGS, columns_of

logger = logging.getLogger("holdfast")

# Matches the bytes of the first argument in a stored expression. pg_get_expr would wait for the lock of its table.
CALL_IN_TREE = r":funcid (?:{}) [^[]*\[ (?:-?\d+ ){{4}}((?:[1-9]\d* )*[1-9]\d*) \]"
# In a string for EXECUTE, the quotes are doubled.
CALL_IN_SOURCE = r"(?:{})\s*\(\s*e?'+([a-z0-9_.]+)'"
CURRENT_SETTING = [(2077, "current_setting"), (3294, "current_setting")]
NAME = re.compile(r"[a-z_]\w*(\.[a-z_]\w*)*", re.ASCII)
# A tenant's role could not reset the settings that need a privilege. Those of a transaction cannot be reset at all.
FIXED_SETTINGS = """
    SELECT lower(name) FROM pg_settings WHERE context <> 'user' OR name ~ '^transaction_|^temp_buffers$'
"""
INSUFFICIENT_PRIVILEGE = "42501"
# The objects of PostgreSQL itself have lower IDs.
IS_USER_OBJECT = "oid >= 16384"
# The functions of extensions select no tenants.
USER_FUNCTIONS = f"""
    FROM pg_proc WHERE {IS_USER_OBJECT}
    AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (pg_proc.tableoid, pg_proc.oid, 'e'))
"""
WRAPPERS = rf"""
    SELECT oid::bigint, proname::text {USER_FUNCTIONS} AND pronargs > 0 AND proname ~ '^\w+$' AND (
        prosrc ~* $$current_setting\s*\(\s*(?!e?')\S$$
        OR prosrc = '' AND to_jsonb(pg_proc) ->> 'prosqlbody' ~ ':funcid (2077|3294) [^{{]*{{PARAM'
    )
"""
# Replacing an object gives its row another xmin. Objects that are never replaced get by with a cheaper index lookup.
ANY_CHANGE = f"SELECT sum(xmin::text::bigint) FROM {{}} WHERE {IS_USER_OBJECT}"
NEWEST = "SELECT oid FROM {} ORDER BY oid DESC LIMIT 1"


class Catalog(NamedTuple):
    # A query for the stored expressions.
    trees: str
    # A query whose result changes with them, with a placeholder for the catalog's name.
    version: str | None


CATALOGS = {
    "pg_attrdef": Catalog("SELECT adbin::text FROM pg_attrdef", NEWEST),
    "pg_constraint": Catalog("SELECT conbin::text FROM pg_constraint", NEWEST),
    "pg_policy": Catalog("SELECT concat(polqual, polwithcheck) FROM pg_policy", ANY_CHANGE),
    # The column for a body in standard SQL exists only since PostgreSQL 14.
    "pg_proc": Catalog(f"SELECT to_jsonb(pg_proc) ->> 'prosqlbody' {USER_FUNCTIONS} AND prosrc = ''", ANY_CHANGE),
    "pg_rewrite": Catalog(f"SELECT ev_action::text FROM pg_rewrite WHERE {IS_USER_OBJECT}", ANY_CHANGE),
    "pg_trigger": Catalog("SELECT tgqual::text FROM pg_trigger", NEWEST),
    # Every temporary table adds a type, which must not cause a search.
    "pg_type": Catalog("SELECT typdefaultbin::text FROM pg_type", None),
}
READABLE_CATALOGS = f"""
    SELECT name FROM unnest(ARRAY{list(CATALOGS)}) AS name
    WHERE has_table_privilege(name, 'SELECT') AND (name <> 'pg_proc' OR has_table_privilege('pg_depend', 'SELECT'))
"""


class SchemaSettings:
    """Call `prepare` for each new connection, and `update` whenever `version_column` has been read."""

    def __init__(self) -> None:
        # None is ever removed, because a session can still have a value, and a rolled back migration will be repeated.
        self.names: list[str] = []
        # An expression that is much cheaper than a search, and changes if a search could have another result.
        self.version_column = "NULL"
        self._version: str | None = None
        self._catalogs = list(CATALOGS)

    def prepare(self, query: Query) -> None:
        readable = [name for (name,) in query(READABLE_CATALOGS)]
        if hidden := [name for name in self._catalogs if name not in readable]:
            logger.warning(
                "The receiver may not search %s for the settings that the schema reads. If one of those selects a "
                "tenant, it can reach the next entry. Grant SELECT on that catalog and on pg_depend.",
                ", ".join(hidden),
            )
        self._catalogs = readable
        parts = [f", ({version.format(name)})" for name in readable if (version := CATALOGS[name].version)]
        self.version_column = f"ROW({len(readable)}{''.join(parts)})::text"
        [(version,)] = query(f"SELECT {self.version_column}")
        self.update(query, version)

    def update(self, query: Query, version: str) -> list[str]:
        """Returns the names that are new."""
        if version == self._version:
            return []
        found = self._search(query) - {*self.names, *STANDARD_SETTINGS}
        if found:
            found -= {name for (name,) in query(FIXED_SETTINGS)}
        new = [name for name in sorted(found) if _is_accessible(query, name)]
        self.names += new
        self._version = version
        return new

    def _search(self, query: Query) -> set[str]:
        names: set[str] = set()
        readers = CURRENT_SETTING + (query(WRAPPERS) if "pg_proc" in self._catalogs else [])
        in_tree = CALL_IN_TREE.format("|".join(str(oid) for oid, _ in readers))
        in_source = CALL_IN_SOURCE.format("|".join(name for _, name in readers))
        for catalog in self._catalogs:
            trees = f"({CATALOGS[catalog].trees}) AS stored (tree)"
            for (codes,) in query(f"SELECT DISTINCT (regexp_matches(tree, $${in_tree}$$, 'g'))[1] FROM {trees}"):
                names.add("".join(chr(int(code)) for code in codes.split()))
        if "pg_proc" in self._catalogs:
            rows = query(f"SELECT DISTINCT (regexp_matches(prosrc, $${in_source}$$, 'gi'))[1] {USER_FUNCTIONS}")
            names.update(name for (name,) in rows)
        return {name.lower() for name in names if NAME.fullmatch(name.lower())}


def _is_accessible(query: Query, name: str) -> bool:
    """pg_settings hides the settings that only a superuser may read, so they look like custom ones."""
    try:
        query(f"SAVEPOINT holdfast_setting; SELECT {columns_of([name])}; RELEASE holdfast_setting")
    except Exception as error:
        if sqlstate(error) != INSUFFICIENT_PRIVILEGE:
            raise
        query("ROLLBACK TO holdfast_setting; RELEASE holdfast_setting")
        return False
    return True
