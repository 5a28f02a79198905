"""A history and its outcome, as plain values."""

import collections
import dataclasses
import enum
from typing import Any, Self


class Twist(enum.StrEnum):
    """The circumstances under which a step makes its change."""

    NONE = "none"
    BETWEEN = "between"  # Another step runs between the plan and its application.
    BESIDE = "beside"  # Another step makes its change at the same time.
    SIGNAL = "signal"  # The tool or a node gets SIGKILL or SIGTERM during the change.
    CLOSED = "closed"  # The local node is stopped, so the tool opens the store itself.
    FULL = "full"  # Another program has filled the disks.


@dataclasses.dataclass(frozen=True)
class Step:
    """One action. It has a seed of its own, so removing other steps does not change its random choices."""

    action: str
    seed: int
    twist: Twist = Twist.NONE
    other: "Step | None" = None

    @classmethod
    def decode(cls, fields: dict[str, Any]) -> Self:
        other = fields["other"] and cls.decode(fields["other"])
        return cls(fields["action"], fields["seed"], Twist(fields["twist"]), other)

    def __str__(self) -> str:
        if self.twist == Twist.NONE:
            return self.action
        return f"{self.action} ({self.twist}{f': {self.other}' if self.other else ''})"


@dataclasses.dataclass(frozen=True)
class History:
    setup: str
    seed: int
    has_small_disks: bool
    steps: list[Step]

    @classmethod
    def decode(cls, fields: dict[str, Any]) -> Self:
        steps = [Step.decode(step) for step in fields["steps"]]
        return cls(fields["setup"], fields["seed"], fields["has_small_disks"], steps)


@dataclasses.dataclass
class Outcome:
    trace: list[str] = dataclasses.field(default_factory=list)
    # For each kind of violation, the length of the trace after its first occurrence.
    violations: dict[str, int] = dataclasses.field(default_factory=dict)
    runs: dict[str, int] = dataclasses.field(default_factory=collections.Counter)
    effects: dict[str, int] = dataclasses.field(default_factory=collections.Counter)
    # How often each of the oracle's checks had something to examine, and how often it accepted an exception.
    checked: dict[str, int] = dataclasses.field(default_factory=collections.Counter)
    excused: dict[str, int] = dataclasses.field(default_factory=collections.Counter)

    def note(self, text: str) -> None:
        self.trace.append("  " + " ".join(text.split()))

    def count(self, command: str, has_effect: bool) -> None:
        self.runs[command] += 1
        self.effects[command] += has_effect

    def violate(self, kind: str, detail: object) -> None:
        if kind not in self.violations:
            self.note(f"VIOLATION: {kind}: {detail}")
            self.violations[kind] = len(self.trace)


class Stuck(Exception):
    """A violation after which the history cannot continue. The arguments are its kind and its detail."""
