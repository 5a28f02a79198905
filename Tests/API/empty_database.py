"""A region under write-ahead replication that joins a new log, and answers the store's probes."""

import http.server
import json
import threading


class EmptyDatabase(http.server.ThreadingHTTPServer):
    """It reports any `blocked_milliseconds`, so that a test need not wait for a real database to reach that age."""

    def __init__(self) -> None:
        self.blocked_milliseconds: int | None = None
        self._cursor = {"deployment": 0, "log": 0, "position": {"index": 0, "tag": 0}}
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/writes"
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def respond(self, body: bytes) -> bytes:
        message = json.loads(body.removeprefix(b"replicate "))
        if "replacing" in message:
            self._cursor |= {"deployment": message["deployment"], "log": message["log"]}
        state = {"fits": self._cursor["log"] == message["log"], "blockedMs": self.blocked_milliseconds}
        return b"ok " + json.dumps(self._cursor | state).encode()


class _Handler(http.server.BaseHTTPRequestHandler):
    server: EmptyDatabase

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        response = self.server.respond(body) if body else b""
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(response)))
        self.end_headers()
        self.wfile.write(response)
