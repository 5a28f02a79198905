"""The keep-alive connections of one process to one replica."""

import contextlib
import http.client
import select
import ssl
import time
from typing import Any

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
        connection = self._take(seconds)
        try:
            response = connection.exchange(method, self._route.prefix + path, self._route.headers, body)
        except BaseException:
            connection.close()
            # The idle connections have probably failed too, and each of them would cost another attempt.
            self.close()
            raise
        if connection.sock and len(self._idle) < IDLE_CONNECTIONS_MAX:
            self._idle.append(connection)
        else:
            connection.close()
        return response

    def _take(self, seconds: float) -> "_Connection":
        with contextlib.suppress(IndexError):
            while not (connection := self._idle.pop()).is_reusable():
                connection.close()
            if connection.sock.gettimeout() != seconds:
                connection.sock.settimeout(seconds)
            return connection
        try:
            return _Connection(self._route.connect(seconds))
        except NETWORK_ERRORS as error:
            raise NotConnected from error


class _Connection(http.client.HTTPConnection):
    def __init__(self, connected: Any) -> None:
        super().__init__("")
        self.sock, self._head, self._used = connected, b"", 0.0

    def is_reusable(self) -> bool:
        """An idle connection becomes readable when the server closes it."""
        if time.monotonic() - self._used > IDLE_SECONDS_MAX:
            return False
        # select() fails on descriptors above 1,023, except on Windows, which has no poll().
        if not hasattr(select, "poll"):
            return not select.select([self.sock], [], [], 0)[0]
        poll = select.poll()
        poll.register(self.sock, select.POLLIN)
        return not poll.poll(0)

    def send(self, data: Any) -> None:
        """Keeps the head of the request, so that the node gets it in one packet with the body."""
        self._head = data

    def exchange(self, method: str, target: str, headers: dict[str, str], body: bytes) -> tuple[int, bytes]:
        self.putrequest(method, target, skip_host=True, skip_accept_encoding=True)
        for name, value in headers.items():
            self.putheader(name, value)
        if method == "POST":
            self.putheader("Content-Length", str(len(body)))
        self.endheaders()
        # A server may refuse a request before it has read the body, and then its response or its TLS alert says why.
        with contextlib.suppress(ConnectionError, ssl.SSLEOFError):
            self.sock.sendall(self._head + body[:PIECE_BYTES])
            for start in range(PIECE_BYTES, len(body), PIECE_BYTES):
                self.sock.sendall(body[start : start + PIECE_BYTES])
        with self.getresponse() as response:
            content = response.read()
        self._used = time.monotonic()
        return response.status, content
