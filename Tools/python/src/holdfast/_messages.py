"""Formats HTTP/1.1 requests, and reads their responses (RFC 9112).

http.client would double the processor time of an append, and cannot use TLS to a proxy.
"""

import re
from collections.abc import Mapping
from io import BufferedIOBase
from typing import NamedTuple

LINE_BYTES_MAX, HEADERS_MAX, READ_BYTES_MAX = 64 << 10, 100, 1 << 20
STATUS_LINE = re.compile(rb"HTTP/1\.(\d) +(\d{3})\b")
CHUNK_SIZE = re.compile(rb"([0-9a-fA-F]{1,16})\s*(;|$)")
TRUNCATED = "The connection was closed before the end of the response"
MALFORMED = "The response is not valid HTTP/1.1. Check the URL and any proxy"


class Head(NamedTuple):
    status: int
    # Both the names and the values are in lower case.
    headers: dict[bytes, bytes]
    keeps_alive: bool


def request_head(method: str, target: str, headers: Mapping[str, str]) -> bytes:
    """Nothing is escaped, so the caller must have validated or encoded the target and the headers."""
    fields = "".join([f"{name}: {value}\r\n" for name, value in headers.items()])
    return f"{method} {target} HTTP/1.1\r\n{fields}\r\n".encode("ascii")


def read_head(file: BufferedIOBase) -> Head:
    """Skips interim responses, such as 100 Continue. Raises `ConnectionError` for a malformed or truncated head."""
    while match := STATUS_LINE.match(_read_line(file)):
        status, headers = int(match[2]), _read_headers(file)
        if status >= 200:
            return Head(status, headers, match[1] != b"0" and b"close" not in headers.get(b"connection", b""))
    raise ConnectionError(MALFORMED)


def read_response(file: BufferedIOBase) -> tuple[Head, bytes]:
    """Returns the head and the body. Raises `ConnectionError` for a malformed or truncated response."""
    head = read_head(file)
    if head.status in (204, 304):
        return head, b""
    if head.headers.get(b"transfer-encoding") == b"chunked":
        return head, _read_chunks(file)
    if (length := head.headers.get(b"content-length")) is None:
        return head._replace(keeps_alive=False), file.read()
    if not length.isdigit() or len(length) > 20:
        raise ConnectionError(MALFORMED)
    return head, _read_exactly(file, int(length))


def _read_headers(file: BufferedIOBase) -> dict[bytes, bytes]:
    headers: dict[bytes, bytes] = {}
    for _ in range(HEADERS_MAX + 1):
        if not (line := _read_line(file)):
            return headers
        name, _, value = line.lower().partition(b":")
        headers[name] = value.strip()
    raise ConnectionError(f"The response has more than {HEADERS_MAX} headers. Check the URL and any proxy")


def _read_chunks(file: BufferedIOBase) -> bytes:
    chunks: list[bytes] = []
    while match := CHUNK_SIZE.match(_read_line(file)):
        if not (size := int(match[1], 16)):
            # The trailers must not remain on the connection.
            _read_headers(file)
            return b"".join(chunks)
        chunks.append(_read_exactly(file, size))
        if _read_line(file):
            break
    raise ConnectionError(MALFORMED)


def _read_line(file: BufferedIOBase) -> bytes:
    line = file.readline(LINE_BYTES_MAX)
    if not line.endswith(b"\n"):
        raise ConnectionError(TRUNCATED if len(line) < LINE_BYTES_MAX else MALFORMED)
    return line.rstrip(b"\r\n")


def _read_exactly(file: BufferedIOBase, size: int) -> bytes:
    """Reads in pieces, so that a wrong length cannot allocate more memory than the data that arrives."""
    pieces = []
    while size:
        if not (piece := file.read(min(size, READ_BYTES_MAX))):
            raise ConnectionError(TRUNCATED)
        pieces.append(piece)
        size -= len(piece)
    return b"".join(pieces)
