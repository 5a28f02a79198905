"""The writes of a history, as the programs print and deliver them."""

import base64
import dataclasses
from typing import NamedTuple, Self

from commands import Row

KEYS = ["a", "b", "c", "d", "e"]


class Write(NamedTuple):
    """Writes are numbered in the order of their appends. The value holds the number, so it survives a new identity."""

    number: int
    key: str
    kind: str
    size: int

    @classmethod
    def decode(cls, row: Row) -> Self:
        value = base64.b64decode(row["valueBase64"])
        return cls(int(value.rstrip(b".")), row["key"], row["kind"], len(value))

    def encode(self) -> Row:
        identity = {"origin": "app", "incarnation": 1, "sequence": self.number}
        return identity | {"key": self.key, "kind": self.kind, "value": str(self.number).ljust(self.size, ".")}

    def __repr__(self) -> str:
        return f"{self.key}={self.number}"


class Arrival(NamedTuple):
    write: Write
    time: float


@dataclasses.dataclass
class Queue:
    """The entries and the dead letters of a region, by position."""

    entries: dict[int, Write] = dataclasses.field(default_factory=dict)
    letters: dict[int, Write] = dataclasses.field(default_factory=dict)
    next_position: int = 1

    @property
    def held(self) -> dict[int, Write]:
        return self.entries | self.letters

    def at(self, ranges: list[Row]) -> dict[int, Write]:
        """The writes in the ranges of positions that a plan or `lost` has listed."""
        held = self.held
        return {n: held[n] for row in ranges for n in range(row["first"], row["last"] + 1) if n in held}
