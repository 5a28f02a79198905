"""The receiver's tables: the identities that it has applied, and how far each pipelined stream has come.

holdfast_applied has the format and the limits of AppliedTable.swift. Numbers are stored as signed bit patterns.
"""

import bisect
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence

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
SELECT_ROWS = "SELECT kind, incarnation, first, last FROM holdfast_applied WHERE origin = ?"

# The kind, the incarnation, and the first and last sequence number.
Row = tuple[int, int, int, int]


def lock(database: Database, epoch: int) -> int:
    """Raises the highest epoch, and returns it. Updating its row also serialises the transactions of all workers."""
    statement = """
        INSERT INTO holdfast_applied VALUES ('', ?, 0, 0, ?) ON CONFLICT (origin, kind, incarnation, first) DO UPDATE
        SET last = CASE WHEN excluded.last > holdfast_applied.last THEN excluded.last ELSE holdfast_applied.last END
    """
    database.query(statement, EPOCH, _signed(epoch))
    return int(database.query("SELECT last FROM holdfast_applied WHERE origin = '' AND kind = ?", EPOCH)[0][0])


def lacks(database: Database, identity: Identity) -> bool:
    """Whether a write was certainly not applied; one whose identity is forgotten may have been."""
    applied = _Applied(_rows_near(database, identity.origin, {identity.incarnation: [identity.sequence]}))
    try:
        return applied.insert(identity)
    except Rejected:
        return False


class Claim:
    """Finds the entries of a batch that were not applied before. `store` then records their identities."""

    def __init__(self, database: Database, entries: Sequence[Entry]) -> None:
        self._database = database
        numbers: dict[str, dict[int, list[int]]] = defaultdict(lambda: defaultdict(list))
        for entry in entries:
            origin, incarnation, sequence = entry.identity
            numbers[origin][incarnation].append(sequence)
        self._origins = {origin: _Applied(_rows_near(database, origin, numbers[origin])) for origin in numbers}
        self.new = [entry for entry in entries if self._origins[entry.identity.origin].insert(entry.identity)]

    def store(self) -> None:
        rows = {origin: applied.rows() for origin, applied in self._origins.items()}
        _replace(self._database, {origin: (applied.stored, rows[origin]) for origin, applied in self._origins.items()})
        for origin, applied in self._origins.items():
            if _is_due_for_trimming(applied.stored, rows[origin]):
                whole = _Applied(_unsigned(self._database.query(SELECT_ROWS, origin)))
                whole.trim()
                _replace(self._database, {origin: (whole.stored, whole.rows())})


def _rows_near(database: Database, origin: str, sequences: Mapping[int, list[int]]) -> set[Row]:
    """Reads the origin's floor, and the ranges that can contain or touch these numbers of each incarnation."""
    rows: set[Row] = set()
    ranges = f"{SELECT_ROWS} AND kind = {RANGE} AND incarnation = ? AND first BETWEEN ? AND ?"
    for incarnation, numbers in sequences.items():
        parts: list[str] = [f"{SELECT_ROWS} AND kind = {FLOOR}"]
        parameters: list[object] = [origin]
        for part, first, last in (
            (f"SELECT * FROM ({ranges} ORDER BY first DESC LIMIT 1) AS below", 0, min(numbers) - 1),
            (ranges, min(numbers), max(numbers) + 1),
        ):
            # The upper half of the unsigned numbers is stored below the lower half.
            for low, high in (first, min(last, MODULUS // 2 - 1)), (max(first, MODULUS // 2), min(last, MODULUS - 1)):
                if low <= high:
                    parts.append(part)
                    parameters += [origin, _signed(incarnation), _signed(low), _signed(high)]
        rows |= _unsigned(database.query(" UNION ALL ".join(parts), *parameters))
    return rows


def _is_due_for_trimming(before: set[Row], after: set[Row]) -> bool:
    """Trimming reads all rows of an origin, so it follows only a new incarnation, and a sample of the new ranges."""
    known = {row[1] for row in before if row[0] == RANGE}
    added, sample = after - before, max(1, RANGES_MAX // 64)
    return any(row[1] not in known or (len(after) > len(before) and hash(row) % sample == 0) for row in added)


def _replace(database: Database, changes: Mapping[str, tuple[set[Row], set[Row]]]) -> None:
    """Replaces the old rows of each origin by the new ones."""
    removed, added = [], []
    for origin, (old, new) in changes.items():
        removed += [(origin, *map(_signed, row[:3])) for row in old - new]
        added += [(origin, *map(_signed, row)) for row in new - old]
    if removed:
        statement = "DELETE FROM holdfast_applied WHERE origin = ? AND kind = ? AND incarnation = ? AND first = ?"
        database.execute_many(statement, removed)
    if added:
        database.execute_many("INSERT INTO holdfast_applied VALUES (?, ?, ?, ?, ?)", added)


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


def _unsigned(rows: Iterable[Row]) -> set[Row]:
    return {(row[0], row[1] % MODULUS, row[2] % MODULUS, row[3] % MODULUS) for row in rows}


class _Applied:
    """Some or all of the applied identities of one origin, as ranges of sequence numbers.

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

    def trim(self) -> None:
        """Replaces the lowest ranges beyond the limits by a floor. This needs all rows of the origin."""
        ranges = self._ranges
        oldest_kept = sorted({each[0] for each in ranges})[-INCARNATIONS_MAX:][0]
        excess = max(len(ranges) - RANGES_MAX, bisect.bisect(ranges, (oldest_kept, -1, -1)))
        if excess:
            incarnation, _, last = ranges[excess - 1]
            self._floor = max(self._floor or (0, 0), (incarnation, last))
            del ranges[:excess]

    def rows(self) -> set[Row]:
        rows = {(RANGE, *each) for each in self._ranges}
        return rows | {(FLOOR, self._floor[0], 0, self._floor[1])} if self._floor else rows
