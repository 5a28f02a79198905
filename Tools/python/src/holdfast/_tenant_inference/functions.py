"""Finds the application's functions in PostgreSQL that may change a tenant or another tracked setting."""

from .._postgres_batch import Query
from .statements import Change, changes_in, is_called

# The application's functions with their bodies. PostgreSQL's own have lower IDs, and those of extensions select no
# tenants. The client's encoding may lack characters that a body contains.
FUNCTIONS = """
    SELECT DISTINCT lower(proname), regexp_replace(body, '[^[:ascii:]]', '_', 'g')
    FROM pg_proc, lower(prosrc COLLATE "C") AS body
    WHERE oid >= 16384
    AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (pg_proc.tableoid, pg_proc.oid, 'e'))
"""
SETTERS = f"{FUNCTIONS} AND body ~ 'set_config|set[[:space:]]+(local|session|role|search_|schema)'"
CALLERS = f"{FUNCTIONS} AND EXISTS (SELECT FROM unnest(?::text[]) AS callee WHERE strpos(body, callee) > 0)"
# A hardened database hides the source of its functions.
CAN_READ_FUNCTIONS = "SELECT has_table_privilege('pg_proc', 'SELECT') AND has_table_privilege('pg_depend', 'SELECT')"
# Creating, replacing or dropping a function changes this value, which is much cheaper to compute than a search.
FINGERPRINT = "(SELECT concat(count(*), ':', sum(xmin::text::bigint)) FROM pg_proc WHERE oid >= 16384)"


def changes_by_function(query: Query) -> dict[str, set[Change]]:
    """The changes that a call of each function may make, including those of the functions that it calls."""
    changes: dict[str, set[Change]] = {}
    for name, body in query(SETTERS):
        if found := set(changes_in(body, is_procedural=True)):
            changes.setdefault(name, set()).update(found)
    callees = set(changes)
    while callees:
        extended = set()
        for name, body in query(CALLERS, list(callees)):
            inherited = {change for callee in callees if is_called(callee, body) for change in changes[callee]}
            if inherited - changes.get(name, set()):
                changes.setdefault(name, set()).update(inherited)
                extended.add(name)
        callees = extended
    return changes
