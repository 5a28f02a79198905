"""Writes and queue entries, and their JSON form."""

import binascii
import json
import re
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

REGION = re.compile(r"[A-Za-z0-9._-]{1,63}")


class Identity(NamedTuple):
    """The unique name of a write, by which queues and receivers deduplicate it.

    `origin` names the writer, with 1 to 63 characters from `A-Z a-z 0-9 . _ -`. `sequence` numbers its writes, ideally
    without gaps. Raise `incarnation` whenever that numbering starts again. Both are unsigned 64-bit integers.
    """

    origin: str
    incarnation: int
    sequence: int


class Write(NamedTuple):
    """A write to append. Create it with `put` or `delete`."""

    kind: Literal["put", "delete"]
    key: bytes
    value: bytes
    identity: Identity | None = None
    timestamp_ms: int | None = None
    clock: bytes = b""


@dataclass(slots=True)
class Entry:
    """A write in the queue of `region`. Positions are used again after a restore, so only `identity` is unique."""

    region: str
    position: int
    identity: Identity
    kind: Literal["put", "delete"]
    key: bytes
    value: bytes
    timestamp_ms: int | None
    clock: bytes
    enqueued_at_ms: int


def put(
    key: str | bytes,
    value: str | bytes,
    *,
    identity: Identity | None = None,
    timestamp_ms: int | None = None,
    clock: str | bytes = b"",
) -> Write:
    """A write that sets a key. Text is encoded as UTF-8. Only your receiver interprets `timestamp_ms` and `clock`."""
    return Write("put", _bytes(key), _bytes(value), identity, timestamp_ms, _bytes(clock))


def delete(
    key: str | bytes, *, identity: Identity | None = None, timestamp_ms: int | None = None, clock: str | bytes = b""
) -> Write:
    """A write that deletes a key."""
    return Write("delete", _bytes(key), b"", identity, timestamp_ms, _bytes(clock))


def _bytes(data: str | bytes) -> bytes:
    if isinstance(data, str):
        return data.encode()
    if isinstance(data, (bytes, bytearray, memoryview)):
        return bytes(data)
    raise TypeError(f"Keys and values are str or bytes, not {type(data).__name__}. Serialise it, as with json.dumps.")


def encode_write(write: Write) -> bytes:
    """Returns a JSON object. Base64 needs no escaping, so the common fields bypass the slower json.dumps."""
    key, value = binascii.b2a_base64(write.key, newline=False), binascii.b2a_base64(write.value, newline=False)
    kind = b'"put"' if write.kind == "put" else json.dumps(write.kind).encode()
    fields = b'"kind":%b,"keyBase64":"%b","valueBase64":"%b"' % (kind, key, value)
    if write.timestamp_ms is not None:
        fields += b',"timestampMs":%b' % json.dumps(write.timestamp_ms).encode()
    if write.clock:
        fields += b',"clockBase64":"%b"' % binascii.b2a_base64(write.clock, newline=False)
    if write.identity is not None:
        fields += b"," + json.dumps(dict(zip(Identity._fields, write.identity, strict=True)))[1:-1].encode()
    return b"{%b}" % fields


def add_identity(encoded: bytes, origin: str, sequence: int) -> bytes:
    """Completes an encoded write with an identity that the client has assigned."""
    return b'%b,"origin":"%b","incarnation":1,"sequence":%d}' % (encoded[:-1], origin.encode(), sequence)


def add_boundary(encoded: bytes, *, continues: bool) -> bytes:
    """Says in an encoded write whether the next one belongs to the same append."""
    return b'%b,"continues":%b}' % (encoded[:-1], b"true" if continues else b"false")


def parse_identity(text: str) -> Identity:
    """Raises ValueError unless the text is ORIGIN/INCARNATION/SEQUENCE."""
    parts = text.split("/")
    if len(parts) != 3 or not REGION.fullmatch(parts[0]):
        raise ValueError("An identity must have the form ORIGIN/INCARNATION/SEQUENCE")
    return Identity(parts[0], unsigned(int(parts[1])), unsigned(int(parts[2])))


def decode_entries(lines: bytes) -> list[Entry]:
    """Raises ValueError unless every line is an entry."""
    try:
        return [_entry(fields) for fields in json.loads(b"[%b]" % b",".join(filter(None, lines.splitlines())))]
    except KeyError as error:
        raise ValueError(f"An entry lacks the field {error}") from error
    except (TypeError, AttributeError, RecursionError) as error:
        raise ValueError(f"A line is not an entry: {error}") from error


def _entry(fields: dict[str, Any]) -> Entry:
    origin, kind = fields["origin"], fields["kind"]
    if not isinstance(origin, str) or not origin or kind not in ("put", "delete"):
        raise ValueError("An entry has an invalid origin or kind")
    return Entry(
        fields["region"],
        unsigned(fields["position"]),
        Identity(origin, unsigned(fields["incarnation"]), unsigned(fields["sequence"])),
        kind,
        _binary(fields, "key"),
        _binary(fields, "value"),
        fields.get("timestampMs"),
        _binary(fields, "clock") if "clockBase64" in fields else b"",
        fields["enqueuedAtMs"],
    )


def unsigned(number: object) -> int:
    if type(number) is not int or not 0 <= number < 1 << 64:
        raise ValueError(f"{number!r} is not an unsigned 64-bit integer")
    return number


def _binary(fields: dict[str, Any], name: str) -> bytes:
    if name in fields:
        return str.encode(fields[name])
    if name + "Hex" in fields:
        return bytes.fromhex(fields[name + "Hex"])
    return binascii.a2b_base64(fields[name + "Base64"], strict_mode=True)
