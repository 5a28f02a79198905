"""Everything that can happen in a history. Importing a module registers its actions."""

from actions import (
    consumers,
    copies,
    edits,
    failover,
    faults,
    letters,
    moves,
    restores,
    rollbacks,
    settings,
    write_ahead,
    writes,
)
from actions.registry import ACTIONS

__all__ = [
    "ACTIONS",
    "consumers",
    "copies",
    "edits",
    "failover",
    "faults",
    "letters",
    "moves",
    "restores",
    "rollbacks",
    "settings",
    "write_ahead",
    "writes",
]
