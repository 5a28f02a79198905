"""The keep-alive connections of one process to one replica."""

import contextlib
import http.client
import select
import ssl
import time
from typing import Any

from ._messages import Response, read_response, request_head
from ._route import Route

# A firewall or a load balancer can drop an idle connection without telling either side.
IDLE_CONNECTIONS_MAX, IDLE_SECONDS_MAX = 64, 5
# The timeout applies to each piece, so a large body gets through a slow link.
PIECE_BYTES = 64 << 10
NETWORK_ERRORS = (OSError, http.client.HTTPException)


class NotConnected(Exception):
    """No byte of the request was sent. The exception's cause says why."""


class Pool:
    """The number of connections in use has no limit, so that a lease request never waits behind slow appends."""

    def __init__(self, route: Route) -> None:
        self._route = route
        self._idle: list[_Connection] = []

    def close(self) -> None:
        with contextlib.suppress(IndexError):
            while True:
                self._idle.pop().close()

    def request(self, method: str, path: str, body: bytes, seconds: float) -> tuple[int, bytes]:
        """Returns the status and the body of the response. Raises `NotConnected`, or one of `NETWORK_ERRORS`."""
        headers = self._route.headers | {"Content-Length": str(len(body))}
        head = request_head(method, self._route.prefix + path, headers)
        connection = self._take(seconds)
        try:
            response = connection.exchange(head + body)
        except BaseException:
            connection.close()
            # The idle connections have probably failed too, and each of them would cost another attempt.
            self.close()
            raise
        if response.keeps_alive and len(self._idle) < IDLE_CONNECTIONS_MAX:
            self._idle.append(connection)
        else:
            connection.close()
        return response.status, response.body

    def _take(self, seconds: float) -> "_Connection":
        with contextlib.suppress(IndexError):
            while not (connection := self._idle.pop()).is_reusable():
                connection.close()
            if connection.socket.gettimeout() != seconds:
                connection.socket.settimeout(seconds)
            return connection
        try:
            return _Connection(self._route.connect(seconds))
        except NETWORK_ERRORS as error:
            raise NotConnected from error


class _Connection:
    def __init__(self, socket: Any) -> None:
        self.socket, self.close, self._used = socket, socket.close, 0.0

    def is_reusable(self) -> bool:
        """An idle connection becomes readable when the server closes it."""
        if time.monotonic() - self._used > IDLE_SECONDS_MAX:
            return False
        # select() fails on descriptors above 1,023, except on Windows, which has no poll().
        if not hasattr(select, "poll"):
            return not select.select([self.socket], [], [], 0)[0]
        poll = select.poll()
        poll.register(self.socket, select.POLLIN)
        return not poll.poll(0)

    def exchange(self, request: bytes) -> Response:
        try:
            for start in range(0, len(request), PIECE_BYTES):
                self.socket.sendall(request[start : start + PIECE_BYTES])
        except (ConnectionError, ssl.SSLEOFError):
            # A server may refuse a request before it has read the body. Its response or its TLS alert says why.
            pass
        with self.socket.makefile("rb") as file:
            response = read_response(file)
        self._used = time.monotonic()
        return response
