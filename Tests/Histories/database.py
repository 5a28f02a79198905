"""A region's database under write-ahead replication. The rules are those of Documentation/Internals/WriteAhead.md."""

import base64
import json
import struct
from collections.abc import Callable
from typing import Self

from commands import Row
from entries import Write

CLOCK_PREFIX = b"holdfast-wal:"


class Database:
    """Its content is the list of the writes that it has applied. The tag of an entry is the number of its write."""

    def __init__(self, on_apply: Callable[[Row], None]) -> None:
        self.deployment, self.log = 0, 0
        self.writes: list[Write] = []
        self._on_apply = on_apply

    @property
    def position(self) -> Row:
        return {"index": len(self.writes), "tag": self.writes[-1].number if self.writes else 0}

    def append_message(self, region: str, writes: list[Write]) -> str:
        """The message with which the primary appends writes before it commits them (R3)."""
        base = self.position
        lines, parent = [{"region": region, "log": self.log, "base": base, "fence": 0}], base["tag"]
        for index, write in enumerate(writes, base["index"] + 1):
            clock = CLOCK_PREFIX + struct.pack(">QQ", write.number, parent) + b"request-%d" % write.number
            identity = {"origin": region, "incarnation": self.log, "sequence": index}
            lines.append(write.encode() | identity | {"clockBase64": base64.b64encode(clock).decode()})
            parent = write.number
        return "wal-append " + "\n".join(map(json.dumps, lines))

    def receive(self, message: Row, entries: list[Row]) -> str:
        """Handles a delivery (R5), a probe (R6) or a claim (R9)."""
        if message.get("replacing") == self.log:
            self.deployment, self.log = message["deployment"], message["log"]
        fits = self.log == message["log"] and ("head" not in message or self._has(message["head"]))
        fits = fits and all(self._apply(entry) for entry in entries)
        answer = {"deployment": self.deployment, "log": self.log, "position": self.position, "fits": fits}
        return "ok " + json.dumps(answer)

    def copy(self, source: Self) -> None:
        """Rebuilds the database from that of another region (R8)."""
        self.deployment, self.log, self.writes = source.deployment, source.log, list(source.writes)

    def _has(self, position: Row) -> bool:
        return bool(position["index"] < len(self.writes) or position == self.position)

    def _apply(self, entry: Row) -> bool:
        tag, parent = struct.unpack_from(">QQ", base64.b64decode(entry["clockBase64"]), len(CLOCK_PREFIX))
        if self.position == {"index": entry["sequence"] - 1, "tag": parent}:
            self.writes.append(Write.decode(entry))
            self._on_apply(entry)
        return self._has({"index": entry["sequence"], "tag": tag})
