"""The receiver's tables: the identities that it has applied, and how far each pipelined stream has come.

holdfast_applied has the format and the limits of AppliedTable.swift. Numbers are stored as signed bit patterns.
"""

import bisect
from collections.abc import Iterable

from ._database import Database
from ._errors import Rejected
from ._writes import Entry, Identity

TABLES = {
    "holdfast_applied": """
        origin TEXT NOT NULL, kind SMALLINT NOT NULL, incarnation BIGINT NOT NULL, first BIGINT NOT NULL,
        last BIGINT NOT NULL, PRIMARY KEY (origin, kind, incarnation, first)
    """,
    "holdfast_streams": "stream TEXT PRIMARY KEY, position BIGINT NOT NULL, used BIGINT NOT NULL",
}
RANGE, FLOOR, EPOCH = 0, 1, 2
RANGES_MAX, INCARNATIONS_MAX, STREAMS_MAX = 65_536, 16, 256
MODULUS = 1 << 64

# The kind, the incarnation, and the first and last sequence number.
Row = tuple[int, int, int, int]


def lock(database: Database, epoch: int) -> None:
    """Raises the highest epoch. Updating its row also serialises the transactions of all workers."""
    statement = """
        INSERT INTO holdfast_applied VALUES ('', ?, 0, 0, ?) ON CONFLICT (origin, kind, incarnation, first) DO UPDATE
        SET last = CASE WHEN excluded.last > holdfast_applied.last THEN excluded.last ELSE holdfast_applied.last END
    """
    database.query(statement, EPOCH, _signed(epoch))


def claim(database: Database, entries: Iterable[Entry]) -> list[Entry]:
    """Records the identities as applied, and returns the entries that were not applied before, in order."""
    origins: dict[str, _Applied] = {}
    new = []
    for entry in entries:
        origin = entry.identity.origin
        if origin not in origins:
            found = database.query(
                "SELECT kind, incarnation, first, last FROM holdfast_applied WHERE origin = ?", origin
            )
            origins[origin] = _Applied(
                {(row[0], row[1] % MODULUS, row[2] % MODULUS, row[3] % MODULUS) for row in found}
            )
        if origins[origin].insert(entry.identity):
            new.append(entry)
    removed, added = [], []
    for origin, applied in origins.items():
        rows = applied.trimmed_rows()
        removed += [(origin, *map(_signed, row[:3])) for row in applied.stored - rows]
        added += [(origin, *map(_signed, row)) for row in rows - applied.stored]
    database.execute_many(
        "DELETE FROM holdfast_applied WHERE origin = ? AND kind = ? AND incarnation = ? AND first = ?", removed
    )
    database.execute_many("INSERT INTO holdfast_applied VALUES (?, ?, ?, ?, ?)", added)
    return new


def stream_position(database: Database, stream: str) -> int:
    """The last position of the stream that any worker has committed; -1 for an unknown stream."""
    rows = database.query("SELECT position FROM holdfast_streams WHERE stream = ?", stream)
    return int(rows[0][0]) % MODULUS if rows else -1


def advance_stream(database: Database, stream: str, position: int) -> None:
    known = stream_position(database, stream)
    statement = """
        INSERT INTO holdfast_streams VALUES (?, ?, (SELECT coalesce(max(used), 0) + 1 FROM holdfast_streams))
        ON CONFLICT (stream) DO UPDATE SET position = excluded.position, used = excluded.used
    """
    database.query(statement, stream, _signed(max(known, position)))
    if known < 0:
        # Forgetting a stream is safe: its next pipelined batch gets 425, and the sender starts a new stream.
        statement = "DELETE FROM holdfast_streams WHERE used <= (SELECT max(used) FROM holdfast_streams) - ?"
        database.query(statement, STREAMS_MAX)


def _signed(number: int) -> int:
    return number - MODULUS if number >= MODULUS // 2 else number


class _Applied:
    """The applied identities of one origin, as ranges of sequence numbers.

    A highest number would not do: concurrent appends and retried dead letters arrive out of numerical order.
    """

    def __init__(self, stored: set[Row]) -> None:
        self.stored = stored
        self._ranges = sorted(row[1:] for row in stored if row[0] == RANGE)
        # The incarnation and the sequence number up to which ranges have been forgotten.
        self._floor = next(((row[1], row[3]) for row in stored if row[0] == FLOOR), None)

    def insert(self, identity: Identity) -> bool:
        """Returns whether the identity is new."""
        ranges, (_, incarnation, sequence) = self._ranges, identity
        start = end = bisect.bisect(ranges, (incarnation, sequence, MODULUS))
        first = last = sequence
        if start and (below := ranges[start - 1])[0] == incarnation:
            if below[2] >= sequence:
                return False
            if below[2] == sequence - 1:
                start, first = start - 1, below[1]
        if self._floor and (incarnation, sequence) <= self._floor:
            raise Rejected(
                f"It is no longer known whether {identity} was applied, so nothing of its batch was. "
                "Check your data, and remove the write with 'holdfast park'.",
                "identityBelowFloor",
            )
        if end < len(ranges) and ranges[end][:2] == (incarnation, sequence + 1):
            end, last = end + 1, ranges[end][2]
        ranges[start:end] = [(incarnation, first, last)]
        return True

    def trimmed_rows(self) -> set[Row]:
        """The rows to store. A floor replaces the lowest ranges beyond the limits."""
        ranges, floor = self._ranges, self._floor
        oldest_kept = sorted({each[0] for each in ranges})[-INCARNATIONS_MAX:][0]
        excess = max(len(ranges) - RANGES_MAX, bisect.bisect(ranges, (oldest_kept, -1, -1)))
        if excess:
            incarnation, _, last = ranges[excess - 1]
            floor = max(floor or (0, 0), (incarnation, last))
        rows = {(RANGE, *each) for each in ranges[excess:]}
        return rows | {(FLOOR, floor[0], 0, floor[1])} if floor else rows
