"""An HTTP proxy on the loopback interface that delays, reorders, repeats and cuts requests."""

import collections
import contextlib
import http.client
import http.server
import random
import threading
from typing import NamedTuple


class Request(NamedTuple):
    headers: dict[str, str]
    body: bytes


class FaultyProxy(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, target_port: int, seed: int) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/writes"
        self.target_port, self.random, self.is_faulty = target_port, random.Random(seed), True
        self.counts: collections.Counter[str] = collections.Counter()
        self.history: collections.deque[Request] = collections.deque(maxlen=200)
        self.arrival = threading.Condition()
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def handle_error(self, request: object, client_address: object) -> None:
        """Both sides are killed at any time."""

    def forward(self, request: Request, length: int | None = None) -> http.client.HTTPResponse:
        """Sends only `length` bytes of the body, if that is given."""
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.target_port, timeout=30)) as connection:
            connection.request("POST", "/writes", request.body[:length], request.headers)
            if length is not None:
                raise ConnectionAbortedError
            return connection.getresponse()


class _Handler(http.server.BaseHTTPRequestHandler):
    server: FaultyProxy
    protocol_version = "HTTP/1.1"

    def do_POST(self) -> None:
        proxy = self.server
        request = Request(dict(self.headers), self.rfile.read(int(self.headers["Content-Length"])))
        with proxy.arrival:
            faults = ["none", "overtaken", "repeated", "stale", "cut request", "cut response"]
            fault = proxy.random.choices(faults, [50, 30, 8, 8, 2, 2])[0] if proxy.is_faulty else "none"
            proxy.history.append(request)
            stale, length = proxy.random.choice(proxy.history), proxy.random.randrange(len(request.body) or 1)
            proxy.counts.update([fault, "requests"] + ["pipelined"] * ("Holdfast-After" in request.headers))
            proxy.arrival.notify_all()
            if fault == "overtaken":
                later = proxy.counts["requests"] + proxy.random.randint(2, 4)
                proxy.arrival.wait_for(lambda: proxy.counts["requests"] >= later, 0.03)
        if fault in ("repeated", "stale"):
            threading.Thread(target=self.repeat, args=[stale if fault == "stale" else request], daemon=True).start()
        response = proxy.forward(request, length if fault == "cut request" else None)
        if fault == "cut response":
            raise ConnectionAbortedError
        self.send_response_only(response.status)
        for name in "Accept-Encoding", "Holdfast-Window":
            self.send_header(name, response.headers[name])
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """After a cut, the sender probes with methods that this proxy does not have."""

    def repeat(self, request: Request) -> None:
        with contextlib.suppress(OSError, http.client.HTTPException):
            self.server.forward(request)
