"""Finds the application's functions in PostgreSQL that may change a tenant or another tracked setting."""

import json

from ._postgres_statements import assignments

# The application's functions that may change a setting, with their bodies. PostgreSQL's own have lower IDs, and
# those of extensions select no tenants. The client's encoding may lack characters that a body contains.
FUNCTIONS = """(
    SELECT json_agg(DISTINCT ARRAY[lower(proname), regexp_replace(body, '[^[:ascii:]]', '_', 'g')])::text
    FROM pg_proc, lower(prosrc COLLATE "C") AS body
    WHERE oid >= 16384 AND body LIKE '%set%' AND body ~ 'set_config|set[[:space:]]+(local|session|role|search_|schema)'
    AND NOT EXISTS (SELECT FROM pg_depend WHERE (classid, objid, deptype) = (pg_proc.tableoid, pg_proc.oid, 'e'))
)"""
# A hardened database hides the source of its functions.
CAN_READ_FUNCTIONS = "has_table_privilege('pg_proc', 'SELECT') AND has_table_privilege('pg_depend', 'SELECT')"
# Creating, replacing or dropping a function changes this value, which is much cheaper to compute than FUNCTIONS.
FINGERPRINT = "SELECT concat(count(*), ':', sum(xmin::text::bigint)) AS fingerprint FROM pg_proc WHERE oid >= 16384"


class FunctionCache:
    """Remembers the functions between batches, because a search of 1,000 bodies takes longer than a small batch."""

    def __init__(self) -> None:
        self._fingerprint = ""
        # Each function's name, with a setting that it changes and whether that change is local.
        self.changes: list[tuple[str, tuple[str, bool]]] = []

    def subquery(self) -> str:
        """Selects the two arguments of `update`. It searches the functions only if they have changed."""
        return (
            f"SELECT fingerprint, CASE WHEN fingerprint <> '{self._fingerprint}' THEN {FUNCTIONS} END "
            f"FROM ({FINGERPRINT}) AS catalog"
        )

    def update(self, fingerprint: str, functions: str | None) -> None:
        if fingerprint != self._fingerprint:
            self.changes = [
                (name, change)
                for name, body in json.loads(functions or "[]")
                for change in assignments(body, is_procedural=True)
            ]
            self._fingerprint = fingerprint
