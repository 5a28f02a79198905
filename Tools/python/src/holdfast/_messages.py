"""Formats HTTP requests, and reads their responses with http.client.

HTTPConnection is not used. It cannot use TLS to a proxy, and it would double the processor time of an append. urllib3
would triple it.
"""

import contextlib
import http.client
from collections.abc import Iterator, Mapping
from io import BufferedReader
from types import SimpleNamespace
from typing import Any, NamedTuple

KNOWN_HEADS_MAX = 256

# The heads of successful responses repeat, so each is parsed only once. The number is the head's Content-Length.
_known_heads: set[tuple[bytes, int]] = set()


class Response(NamedTuple):
    status: int
    body: bytes
    keeps_alive: bool


def request_head(method: str, target: str, headers: Mapping[str, str]) -> bytes:
    """Nothing is escaped, so the caller must have validated or encoded the target and the headers."""
    fields = "".join([f"{name}: {value}\r\n" for name, value in headers.items()])
    return f"{method} {target} HTTP/1.1\r\n{fields}\r\n".encode("ascii")


@contextlib.contextmanager
def read_head(file: BufferedReader) -> Iterator[http.client.HTTPResponse]:
    source: Any = SimpleNamespace(makefile=lambda _mode: file)
    with http.client.HTTPResponse(source) as response:
        response.begin()
        yield response


def read_response(file: BufferedReader) -> Response:
    head, _, buffered = file.peek().partition(b"\r\n\r\n")
    if (head, len(buffered)) in _known_heads:
        return Response(200, buffered, keeps_alive=True)
    with read_head(file) as parsed:
        options = parsed.getheader("Connection", "").lower()
        keeps_alive = "close" not in options if parsed.version == 11 else "keep-alive" in options
        response = Response(parsed.status, parsed.read(), keeps_alive)
    if buffered and response == (200, buffered, True) and parsed.getheader("Content-Length"):
        if len(_known_heads) >= KNOWN_HEADS_MAX:
            _known_heads.clear()
        _known_heads.add((head, len(buffered)))
    return response
