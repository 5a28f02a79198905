"""Refuses a transaction that has drawn from a PostgreSQL sequence.

A rollback does not take a sequence back, so one repeated batch would shift all later values in its region.
"""

import re
from collections.abc import Callable, Collection
from typing import Any

from ._errors import Unavailable

# Creating or dropping a sequence changes this value.
VERSION_COLUMN = "(SELECT sum(seqrelid::bigint) FROM pg_sequence)"
# A sequence has the name of the column that owns it, if there is one. Without the schema, one name covers all tenants.
NAMES = """
    SELECT sequence.oid, CASE WHEN attname IS NULL THEN quote_ident(sequence.relname)
        ELSE format('%I.%I', owner.relname, attname) END
    FROM pg_class AS sequence
    LEFT JOIN pg_depend ON (classid, objid, refclassid) = (sequence.tableoid, sequence.oid, sequence.tableoid)
        AND deptype IN ('a', 'i')
    LEFT JOIN pg_class AS owner ON owner.oid = refobjid
    LEFT JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
    WHERE sequence.relkind = 'S' AND sequence.relpersistence <> 't'
"""
# nextval holds this lock until the transaction ends, even through a rollback to a savepoint. A migration that creates,
# alters or restarts a sequence takes it too, together with a stronger one.
DRAWN = """
    SELECT relation FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'relation' GROUP BY relation
    HAVING bool_or(mode = 'RowExclusiveLock') AND NOT bool_or(mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock'))
"""
# Nearly every Django project has these tables, and cannot change their keys.
DJANGO_COLUMNS = re.compile(
    r"(django_(admin_log|content_type|flatpage|flatpage_sites|migrations|redirect|site)"
    r"|auth_(group|group_permissions|permission|user|user_groups|user_user_permissions))\.id"
)


class Sequences:
    """The sequences that `apply` may not use. They are looked up again whenever `VERSION_COLUMN` has changed."""

    def __init__(self, excluded: Collection[str]) -> None:
        self._excluded = excluded
        self._version: object = None
        self._names: dict[int, str] = {}

    def check(self, query: Callable[[str], list[Any]], version: object) -> None:
        if version != self._version:
            self._names = {
                oid: name
                for oid, name in query(NAMES)
                if not ({name, name.replace('"', "")} & {*self._excluded} or DJANGO_COLUMNS.fullmatch(name))
            }
            self._version = version
        if self._names and (drawn := sorted({self._names[oid] for (oid,) in query(DRAWN) if oid in self._names})):
            raise Unavailable(
                f"'apply' has drawn from a sequence for {', '.join(drawn)}. After any retry, those values would differ "
                "between the regions. Set them explicitly from the entry, for example to an ID that you choose before "
                "you append. If they may differ because no write refers to them, as in a many-to-many table, add "
                f"them to the Receiver's option: excluded_columns={drawn}.",
                "invalidConfiguration",
            )
