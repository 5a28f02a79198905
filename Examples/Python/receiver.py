"""receiver.py DATABASE PORT: applies a queue to a SQLite database, with compression and pipelining.

It implements Documentation/DeliveryProtocol.md, and needs the package zstandard."""

import base64
import http.server
import json
import sqlite3
import sys
import threading
from typing import Any

import zstandard

BODY_BYTES_MAX = 32 << 20
HELD_BYTES_MAX = 64 << 20
HOLD_SECONDS = 2
STREAMS_MAX = 1024

database = sqlite3.connect(sys.argv[1], timeout=30, check_same_thread=False)
database.executescript("""
    PRAGMA journal_mode = WAL;
    PRAGMA synchronous = FULL;
    CREATE TABLE IF NOT EXISTS data (key BLOB PRIMARY KEY, value BLOB NOT NULL);
    CREATE TABLE IF NOT EXISTS applied (identity TEXT PRIMARY KEY) WITHOUT ROWID;
""")
# This condition guards the database, the last position that this process has committed of each stream, and the size of
# the bodies that wait. The positions need not survive a restart: a batch is refused if its stream is unknown.
turn = threading.Condition()
streams: dict[str, int] = {}
held_bytes = 0


class Refusal(Exception):
    def __init__(self, status: int, reason: str) -> None:
        self.status, self.reason = status, reason


def wait_for_predecessor(stream: str, position: int, size: int) -> None:
    global held_bytes
    held_bytes += size
    try:
        if stream in streams and held_bytes <= HELD_BYTES_MAX:
            turn.wait_for(lambda: streams.get(stream, -1) >= position, HOLD_SECONDS)
        if streams.get(stream, -1) < position:
            raise Refusal(425, f"Position {position} has not been applied.")
    finally:
        held_bytes -= size


def decode(body: bytes, coding: str) -> list[Any]:
    if coding == "zstd":
        # The limit of decompress applies only to a frame that does not declare its size.
        if zstandard.frame_content_size(body) > BODY_BYTES_MAX:
            raise Refusal(413, "The decoded body is too large.")
        body = zstandard.ZstdDecompressor().decompress(body, max_output_size=BODY_BYTES_MAX, allow_extra_data=False)
    elif coding != "identity":
        raise Refusal(415, "The content coding is unknown.")
    return [json.loads(line) for line in body.splitlines()]


def apply(entry: Any) -> None:
    """A batch can come again, so each write's identity is stored in the same transaction as its effect."""
    identity = f"{entry['origin']} {entry['incarnation']} {entry['sequence']}"
    if not database.execute("INSERT OR IGNORE INTO applied VALUES (?)", [identity]).rowcount:
        return
    key = entry["key"].encode() if "key" in entry else base64.b64decode(entry["keyBase64"])
    if entry["kind"] == "delete":
        database.execute("DELETE FROM data WHERE key = ?", [key])
    else:
        database.execute("INSERT OR REPLACE INTO data VALUES (?, ?)", [key, base64.b64decode(entry["valueBase64"])])


class Writes(http.server.BaseHTTPRequestHandler):
    # A new connection would cost each batch another round trip.
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        try:
            self.receive()
            self.respond(200, "")
        except Refusal as refusal:
            self.respond(refusal.status, refusal.reason)
        except (ValueError, KeyError, TypeError, zstandard.ZstdError):
            self.respond(400, "The batch is malformed.")
        except sqlite3.OperationalError as error:
            self.respond(503, str(error))

    def receive(self) -> None:
        size = int(self.headers.get("Content-Length", 0))
        if not 0 <= size <= BODY_BYTES_MAX:
            self.close_connection = True
            raise Refusal(413, "The body is too large.")
        body, stream = self.rfile.read(size), self.headers.get("Holdfast-Stream", "")
        if len(body) < size:
            raise Refusal(408, "The body is incomplete.")
        with turn:
            if "Holdfast-After" in self.headers:
                wait_for_predecessor(stream, int(self.headers["Holdfast-After"]), size)
            entries = decode(body, self.headers.get("Content-Encoding", "identity").lower())
            if not entries:
                return
            with database:
                for entry in entries:
                    apply(entry)
            streams[stream] = max(streams.pop(stream, 0), entries[-1]["position"])
            if len(streams) > STREAMS_MAX:
                del streams[next(iter(streams))]
            turn.notify_all()

    def respond(self, status: int, reason: str) -> None:
        self.send_response_only(status)
        self.send_header("Accept-Encoding", "zstd")
        self.send_header("Holdfast-Window", "16")
        self.send_header("Content-Length", str(len(reason.encode())))
        self.end_headers()
        self.wfile.write(reason.encode())


class Server(http.server.ThreadingHTTPServer):
    # A sender opens a connection for each batch in flight.
    request_queue_size = 128


Server(("127.0.0.1", int(sys.argv[2])), Writes).serve_forever()
