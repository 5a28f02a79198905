"""A reverse proxy on the loopback interface, which counts bytes and can respond in place of its upstream."""

import contextlib
import http.client
import http.server
import threading
from collections.abc import Callable

Reply = tuple[int, dict[str, str], bytes]


class ReverseProxy(http.server.ThreadingHTTPServer):
    """Forwards each POST to the port `upstream`, unless `intercept` returns a reply for its path and body."""

    def __init__(self, upstream: int | None = None) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.upstream, self.url = upstream, f"http://127.0.0.1:{self.server_port}"
        self.intercept: Callable[[str, bytes], Reply | None] = lambda _path, _body: None
        self.downloaded = 0
        # The ports that have responded, and their statuses.
        self.statuses: set[tuple[int, int]] = set()
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()


class _Handler(http.server.BaseHTTPRequestHandler):
    server: ReverseProxy

    def do_POST(self) -> None:
        request = self.rfile.read(int(self.headers["Content-Length"]))
        status, headers, body = self.server.intercept(self.path, request) or self._forward(request)
        self.server.downloaded += len(body)
        # The client may have ended meanwhile.
        with contextlib.suppress(OSError):
            self.send_response_only(status)
            for name, value in (headers | {"Content-Length": str(len(body))}).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

    def _forward(self, body: bytes) -> Reply:
        if port := self.server.upstream:
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
            with contextlib.closing(connection), contextlib.suppress(OSError):
                connection.request("POST", self.path, body, dict(self.headers))
                response = connection.getresponse()
                self.server.statuses.add((port, response.status))
                own = {name: value for name, value in response.getheaders() if name.lower().startswith("holdfast-")}
                return response.status, own | {"Content-Type": response.getheader("Content-Type", "")}, response.read()
        return 503, {}, b""
