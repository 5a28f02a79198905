"""Opens sockets to one replica: directly or through a proxy, and with or without TLS."""

import contextlib
import io
import socket
import ssl
from collections.abc import Callable
from typing import Any
from urllib.parse import quote, urlsplit

from ._messages import read_head, request_head
from ._proxy import port_of, proxy_for, proxy_headers


class Route:
    """`prefix` goes before the path of each request, and `headers` into each request."""

    def __init__(self, url: str, headers: dict[str, str], tls: ssl.SSLContext) -> None:
        self._url = parts = urlsplit(url)
        self._tls = tls if parts.scheme == "https" else None
        self._proxy = proxy = proxy_for(parts)
        self._proxy_tls = ssl.create_default_context() if proxy and proxy.scheme == "https" else None
        # This also loads the codec that the resolver uses, which the thread of a lease would otherwise have to import.
        host = parts.netloc.encode("idna").decode()
        self._host_and_port = host if parts.port else f"{host}:{port_of(parts)}"
        self.prefix, self.headers = quote(parts.path, safe="/%:@!$&'()*+,;="), {"Host": host} | headers
        if proxy and not self._tls:
            self.prefix, self.headers = f"http://{host}{self.prefix}", self.headers | proxy_headers(proxy)

    def connect(self, seconds: float) -> Any:
        """Returns a socket, or an object with its methods."""
        peer = self._proxy or self._url
        connection = socket.create_connection((peer.hostname, port_of(peer)), seconds)
        try:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self._proxy_tls:
                connection = self._proxy_tls.wrap_socket(connection, server_hostname=peer.hostname)
            if not self._tls:
                return connection
            if self._proxy:
                self._open_tunnel(connection, proxy_headers(self._proxy))
            if self._proxy_tls:
                return _NestedTLS(connection, self._tls, self._url.hostname)
            return self._tls.wrap_socket(connection, server_hostname=self._url.hostname)
        except BaseException:
            connection.close()
            raise

    def _open_tunnel(self, connection: socket.socket, login: dict[str, str]) -> None:
        connection.sendall(request_head("CONNECT", self._host_and_port, {"Host": self._host_and_port} | login))
        with connection.makefile("rb") as file, read_head(file) as response:
            if response.status != 200:
                raise ConnectionError(f"The proxy has refused the connection with {response.status}")


class _NestedTLS:
    """TLS to a node inside TLS to a proxy. SSLSocket cannot be nested, because it works on the file descriptor."""

    def __init__(self, outer: socket.socket, context: ssl.SSLContext, host: str | None) -> None:
        self._outer, self._incoming, self._outgoing = outer, ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=host)
        self.fileno, self.close = outer.fileno, outer.close
        self.gettimeout, self.settimeout = outer.gettimeout, outer.settimeout
        self._run(self._tls.do_handshake)

    def sendall(self, data: bytes) -> None:
        self._run(lambda: self._tls.write(data))

    def makefile(self, _mode: str) -> io.BufferedReader:
        return io.BufferedReader(_Reader(lambda size: self._run(lambda: self._tls.read(size))))

    def _run(self, operation: Callable[[], Any]) -> Any:
        while True:
            try:
                with contextlib.suppress(ssl.SSLWantReadError):
                    return operation()
            finally:
                if self._outgoing.pending:
                    self._outer.sendall(self._outgoing.read())
            if data := self._outer.recv(1 << 16):
                self._incoming.write(data)
            else:
                self._incoming.write_eof()


class _Reader(io.RawIOBase):
    def __init__(self, read: Callable[[int], bytes]) -> None:
        self._read = read

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._read(len(buffer))
        buffer[: len(data)] = data
        return len(data)
