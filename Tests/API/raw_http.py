"""A connection on which a test controls every byte that it sends, and when it reads."""

import http.client
import socket
from typing import NamedTuple

from harness import Node, ProgramTest

APPEND = "POST /append?region=eu"


def request(line: str, body: bytes = b"", *fields: str) -> bytes:
    head = [f"{line} HTTP/1.1", "Host: 127.0.0.1", f"Content-Length: {len(body)}", *fields]
    return "\r\n".join([*head, "", ""]).encode() + body


class Reply(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes


class RawConnection:
    def __init__(self, test: ProgramTest, node: Node) -> None:
        self.socket = test.enterContext(socket.socket())
        self.socket.settimeout(60)
        # As on a real network, the kernels cannot buffer a large response.
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
        self.socket.connect(("127.0.0.1", node.port))
        self.input = test.enterContext(self.socket.makefile("rb"))

    def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    def head(self) -> Reply:
        return Reply(int(self.input.readline().split()[1]), http.client.parse_headers(self.input), b"")

    def reply(self) -> Reply:
        head = self.head()
        return head._replace(body=self.input.read(int(head.headers.get("Content-Length", 0))))

    def ask(self, line: str, body: bytes = b"", *fields: str) -> Reply:
        self.send(request(line, body, *fields))
        return self.reply()

    def begin(self, line: str, body: bytes = b"") -> None:
        """Sends only the head of a request, and waits until the node has read it."""
        self.send(request(line, body, "Expect: 100-continue").removesuffix(body))
        assert self.head().status == 100

    def rest(self) -> bytes:
        """Everything that arrives until the node closes the connection."""
        return self.input.read()

    def close(self) -> None:
        self.input.close()
        self.socket.close()
