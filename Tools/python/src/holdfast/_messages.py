"""HTTP messages, as http.client formats and parses them.

Those two steps would take half of the time of an append. The heads of requests and responses repeat, so both are
cached.
"""

import contextlib
import functools
import http.client
import io
from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

END_OF_HEAD = b"\r\n\r\n"


def request_head(method: str, target: str, headers: Mapping[str, str]) -> bytes:
    """The head of a request up to the value of its last header, Content-Length."""
    file, connection = io.BytesIO(), http.client.HTTPConnection("")
    connection.sock = SimpleNamespace(sendall=file.write)
    connection.request(method, target, headers={**headers, "Content-Length": ""})
    return file.getvalue().removesuffix(END_OF_HEAD)


class Response(http.client.HTTPResponse):
    def begin(self) -> None:
        head, end, _ = self.fp.peek().partition(END_OF_HEAD)
        if end and (attributes := _parsed(head + end)):
            self.fp.read(len(head + end))
            vars(self).update(attributes)
        else:
            super().begin()


@functools.lru_cache(64)
def _parsed(head: bytes) -> dict[str, Any] | None:
    """The attributes of a response with this head; None unless it is exactly the head of one final response."""
    file = io.BytesIO(head)
    source: Any = SimpleNamespace(makefile=lambda _: file)
    with http.client.HTTPResponse(source) as response, contextlib.suppress(OSError, http.client.HTTPException):
        response.begin()
        if not file.read():
            return {name: value for name, value in vars(response).items() if name != "fp"}
    return None
