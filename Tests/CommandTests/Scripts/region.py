"""A region's HTTP server on the loopback interface: the path of a request decides the answer.

Started as `region.py DIRECTORY`, it prints its port. It writes one line for each request to DIRECTORY/requests, and
the bodies that it answered with 2xx to DIRECTORY/received.
"""
import http.server
import json
import os
import sys
import threading
import time

directory = sys.argv[1]
lock = threading.Lock()
# The status of a probe by its method, for some setups; None closes the connection.
PROBE_ANSWERS: dict[str, dict[str, int | None]] = {
    "dead_behind_filter": {"POST": 502, "GET": 403, "OPTIONS": 403},
    "dead_behind_cors": {"POST": 502, "GET": 502, "OPTIONS": 204},
    "dead_behind_resets": {"POST": None, "GET": 503, "OPTIONS": 503},
    "crashes_on_empty": {"POST": None, "GET": 501, "OPTIONS": 204},
    "crashes_behind_proxy": {"POST": 502, "GET": 501, "OPTIONS": 204},
}


def note(name, data):
    with lock, open(os.path.join(directory, name), "ab") as file:
        file.write(data)


class Region(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.do_POST()

    def probe(self):
        """Answers a probe: like a write where the path is a status or `gate`, and with 204 elsewhere."""
        headers = {name.lower(): value for name, value in self.headers.items()}
        note("probes", json.dumps({"path": self.path, "headers": headers}).encode() + b"\n")
        word = self.path.strip("/")
        if word in ("gate", "scripted"):
            getattr(self, word)(b"")
        elif word in PROBE_ANSWERS:
            status = PROBE_ANSWERS[word][self.command]
            self.nothing(b"") if status is None else self.answer(status)
        else:
            self.answer(int(word) if word.isdigit() else 204)

    do_OPTIONS = probe

    def do_CONNECT(self):
        """Opens a tunnel as a proxy does, but no server is behind it."""
        note("requests", json.dumps({"method": self.command, "path": self.path}).encode() + b"\n")
        self.wfile.write(b"HTTP/1.1 200 Connection established\r\n\r\n")
        self.close_connection = True

    def do_POST(self):
        if "Holdfast-Probe" in self.headers:
            return self.probe()
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        headers = {name.lower(): value for name, value in self.headers.items()}
        seen = {"method": self.command, "path": self.path, "bytes": len(body), "headers": headers}
        seen["port"] = self.client_address[1]
        note("requests", json.dumps(seen).encode() + b"\n")
        # A request to a proxy has the whole address.
        word = self.path.split("?")[0].split("/")[-1]
        if word.isdigit():
            self.answer(int(word), body)
        else:
            getattr(self, word)(body)

    def answer(self, status, body=b"", text=b"", **headers):
        if 200 <= status < 300 and "Holdfast-Probe" not in self.headers:
            note("received", body)
        self.send_response(status)
        if 300 <= status < 400:
            self.send_header("Location", "/200")
        if status == 401 and "WWW_Authenticate" not in headers:
            self.send_header("WWW-Authenticate", 'Basic realm="region"')
        for name, value in headers.items():
            self.send_header(name.replace("_", "-"), value)
        text = text or b"status %d\n" % status
        self.send_header("Content-Length", "0" if status in (204, 304) else str(len(text)))
        self.end_headers()
        if status not in (204, 304):
            self.wfile.write(text)

    def once(self, body):
        """Is overloaded at the first request."""
        marker = os.path.join(directory, "tried")
        if os.path.exists(marker):
            return self.answer(200, body)
        open(marker, "w").close()
        self.answer(503, Retry_After="1")

    def gate(self, body):
        """Answers for a server that is away until the file "open" exists."""
        self.answer(200 if os.path.exists(os.path.join(directory, "open")) else 502, body)

    def scripted(self, body):
        """Responds as the file "response" says, where RECEIPT, CONFIRMED and REQUEST stand for parts of the request."""
        with open(os.path.join(directory, "response")) as file:
            text = file.read()
        receipt = "{region}/{position}".format_map(json.loads(body.splitlines()[-1])) if body else ""
        text = text.replace("RECEIPT", receipt).replace("CONFIRMED", self.headers.get("Holdfast-Confirmed", "none"))
        response = json.loads(text.replace("REQUEST", f"{self.path} {self.headers.get('Authorization')}"))
        self.answer(response.pop("status", 200), body, response.pop("text", "").encode(), **response)

    def typed(self, body):
        """Takes only JSON."""
        self.answer(200 if self.headers.get_all("Content-Type") == ["application/json"] else 415, body)

    def token(self, body):
        """Requires a token."""
        self.answer(200 if self.headers.get("Authorization") == "Bearer secret" else 401, body)

    def digest(self, body):
        """Asks for a login that needs a second request."""
        self.answer(401, WWW_Authenticate='Digest realm="region", nonce="1"')

    def flood(self, head, part):
        """Sends the head, and then repeats the part until the client closes the connection."""
        self.close_connection = True
        self.wfile.write(head)
        parts = part * (2**20 // len(part))
        while True:
            self.wfile.write(parts)

    def endless(self, body):
        """Accepts the body, and then sends an endless answer."""
        note("received", body)
        self.flood(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n", b"x")

    def endless_redirect(self, body):
        self.flood(b"HTTP/1.1 308 Moved\r\nLocation: /200\r\nConnection: close\r\n\r\n", b"x")

    def endless_headers(self, body):
        self.flood(b"HTTP/1.1 200 OK\r\n", b"X-More: x\r\n")

    def stalled(self, body):
        """Accepts the body, and never ends its answer."""
        note("received", body)
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nx")
        self.silent(body)

    def hinted(self, body):
        """Sends an interim answer, and then asks for a wait until 90 seconds after its own date."""
        self.wfile.write(
            b"HTTP/1.1 103 Early Hints\r\nRetry-After: 1\r\n\r\n"
            b"HTTP/1.1 503 Busy\r\nDate: Sun, 06 Nov 1994 08:49:00 GMT\r\n"
            b"Retry-After: Sunday, 06-Nov-94 08:50:30 GMT\r\nContent-Length: 0\r\n\r\n"
        )

    def headless(self, body):
        """Closes the connection in the middle of its headers."""
        self.wfile.write(b"HTTP/1.1 200 OK\r\nX-More: x\r\n")
        self.close_connection = True

    def broken(self, body):
        """Closes the connection in the middle of its answer."""
        self.send_response(200)
        self.send_header("Content-Length", "100")
        self.end_headers()
        self.wfile.write(b"x")
        self.close_connection = True

    def nothing(self, body):
        """Closes the connection without an answer."""
        self.close_connection = True

    def garbage(self, body):
        """Answers in another protocol."""
        self.wfile.write(b"220 mail.example ESMTP\r\n")
        self.close_connection = True

    def silent(self, body):
        """Never answers."""
        time.sleep(1000)

    def log_message(self, *arguments):
        pass


class Server(http.server.ThreadingHTTPServer):
    daemon_threads = True

    def handle_error(self, request, address):
        pass


server = Server(("127.0.0.1", 0), Region)
print(server.server_port, flush=True)
server.serve_forever()
