"""The writes of a history, as the programs print and deliver them."""

import base64
import dataclasses
from typing import NamedTuple, Self

from commands import Row

KEYS = ["a", "b", "c", "d", "e"]


class Write(NamedTuple):
    """The number is the write's true age. The value holds it, so it survives a new identity."""

    number: int
    key: str
    kind: str
    size: int
    # The application that has numbered the write; empty if the store has.
    origin: str = "x"

    @classmethod
    def decode(cls, row: Row) -> Self:
        value = base64.b64decode(row["valueBase64"]).decode()
        number, origin = value.rstrip(".").split(":")
        return cls(int(number), row["key"], row["kind"], len(value), origin)

    def encode(self) -> Row:
        identity = {"origin": self.origin, "incarnation": 1, "sequence": self.number} if self.origin else {}
        value = f"{self.number}:{self.origin}".ljust(self.size, ".")
        return identity | {"key": self.key, "kind": self.kind, "value": value}

    def __repr__(self) -> str:
        return f"{self.key}={self.number}{self.origin}"


def identity_of(row: Row) -> str:
    return f"{row['origin']}/{row['incarnation']}/{row['sequence']}"


class Arrival(NamedTuple):
    write: Write
    time: float
    # When the receiver got the request, which it may have applied much later.
    sent_at: float = 0
    identity: str = ""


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
        return {n: write for n, write in self.held.items() if any(row["first"] <= n <= row["last"] for row in ranges)}
