"""Runs a subcommand or an HTTP request, and records it in the trace."""

import dataclasses
import functools
import http.client
import json
import re
import shlex
import signal
import subprocess
from typing import Any

from harness import PROGRAMS, Node
from history import Outcome, Stuck

Row = dict[str, Any]

# The fields in which commands say how much they have changed.
EFFECT_FIELDS = {"accepted", "acknowledged", "dropped", "parked", "removed", "moved", "retried", "events", "validMs"}
EFFECT_FIELDS |= {"steps", "delivered"}


def parse_rows(text: str) -> list[Row]:
    """The objects in JSON lines, in an array, or in a control message. A line that a signal has cut is ignored."""
    rows = []
    for line in text.removeprefix("ok ").splitlines():
        try:
            value = json.loads(line)
        except ValueError:
            continue
        rows += value if isinstance(value, list) else [value]
    return rows


@dataclasses.dataclass
class Result:
    """What the user was told."""

    code: int
    output: str
    errors: str
    is_ok: bool
    # False if the command may have done more than it says, because it was interrupted or had to be repeated.
    is_certain: bool

    @functools.cached_property
    def rows(self) -> list[Row]:
        return parse_rows(self.output)

    @property
    def fields(self) -> Row:
        return self.rows[0] if self.rows else {}

    @property
    def plan(self) -> Row:
        return dict(self.fields.get("plan", {}))

    @property
    def is_refused(self) -> bool:
        return self.is_certain and not self.is_ok

    @property
    def has_effect(self) -> bool:
        counts = [row[name] for row in self.rows for name in EFFECT_FIELDS & row.keys()]
        return self.is_ok and (any(counts) or not counts)

    @property
    def warns_of_order(self) -> bool:
        """Whether the user must expect old values. A command that was interrupted had no chance to say so."""
        return self.says(r"orderWarning|older values? will overwrite") or not self.is_certain

    def count(self, *names: str) -> int:
        """The sum of those of the named fields that are present."""
        return sum(self.fields.get(name, 0) for name in names)

    def says(self, pattern: str) -> bool:
        return re.search(pattern, self.output + self.errors, re.IGNORECASE) is not None

    def record(self, name: str, call: str, outcome: Outcome) -> None:
        output = self.output[:700] if len(self.output) < 1500 else self.output[:100] + "..."
        outcome.note(f"{call} -> {self.code} {output} {self.errors[:700]}")
        if not self.plan:
            outcome.count(name, self.has_effect)


class Subcommand:
    """A command line that begins with `holdfast` or `holdfast-node`."""

    def __init__(self, line: str, *arguments: object) -> None:
        self.words = [*shlex.split(line), *map(str, arguments)]
        self.name = " ".join(self.words[: 3 if self.words[1] in ("region", "dlq", "replication", "clock") else 2])
        self.process: subprocess.Popen[str] | None = None

    def start(self) -> subprocess.Popen[str]:
        """Starts the command. Its pipe is small, so it blocks like one behind a pager until `run` reads the output."""
        self.process = self.process or subprocess.Popen(
            [PROGRAMS / self.words[0], *self.words[1:]],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            pipesize=4096,
            text=True,
        )
        return self.process

    def run(self, outcome: Outcome) -> Result:
        process, self.process = self.start(), None
        try:
            output, errors = process.communicate(timeout=120)
        except subprocess.TimeoutExpired:
            raise Stuck(f"{self.name} hangs", self.words) from None
        code = process.returncode
        result = Result(code, output, errors, is_ok=code == 0, is_certain=0 <= code < 128 and code not in (74, 75))
        result.record(self.name, shlex.join(self.words), outcome)
        if code < 0 and -code not in (signal.SIGKILL, signal.SIGTERM):
            outcome.violate(f"{self.name} crashes", errors[:2000])
        elif code == 65 and result.says("damage|checksum"):
            outcome.violate(f"{self.name} reports damage", errors)
        elif code == 64 and "Usage:" in errors:
            outcome.violate(f"{self.name} rejects its arguments", errors)
        return result


@dataclasses.dataclass
class Request:
    """A POST request. The code of its result is the status, or 0 if there was no response."""

    node: Node
    path: str
    body: object = ""

    def run(self, outcome: Outcome) -> Result:
        try:
            status, _, text = self.node.ask("POST", self.path, self.body)
        except (OSError, http.client.HTTPException) as error:
            status, text = 0, repr(error)
        is_ok = status == 200 and not text.startswith("error")
        result = Result(status, text, "", is_ok, status not in (0, 500, 504) and "outcomeUnknown" not in text)
        name = "POST " + self.path.partition("?")[0]
        result.record(name, f"POST {self.path[:200]} {str(self.body)[:100]}", outcome)
        if status == 500:
            outcome.violate(f"{name} fails internally", text)
        return result


Command = Subcommand | Request
