"""A relay on the loopback interface, which records the watches of an etcd client and can alter one response."""

import contextlib
import io
import socket
import socketserver
import threading
from collections.abc import Callable
from typing import Any

# A protobuf message: the integers or byte strings of each field, by its number.
Message = dict[int, list[Any]]
# Changes a response in place, and returns whether it was of the right kind for that.
Fault = Callable[[Message], bool]


def decode(data: bytes) -> Message:
    stream = io.BytesIO(data)

    def varint() -> int:
        (byte,) = stream.read(1)
        return byte if byte < 128 else byte - 128 + (varint() << 7)

    message: Message = {}
    while stream.tell() < len(data):
        tag, value = varint(), varint()
        message.setdefault(tag >> 3, []).append(stream.read(value) if tag & 7 == 2 else value)
    return message


def encode(message: Message) -> bytes:
    def varint(value: int) -> bytes:
        return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + varint(value >> 7)

    def field(number: int, value: int | bytes) -> bytes:
        if isinstance(value, int):
            return varint(number << 3) + varint(value)
        return varint(number << 3 | 2) + varint(len(value)) + value

    return b"".join(field(number, value) for number, values in message.items() for value in values)


class EtcdRelay(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, etcd: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.address, self.upstream = f"127.0.0.1:{self.server_address[1]}", int(etcd.split(":")[1])
        self.watched_ranges: list[tuple[bytes, ...]] = []
        # None once the fault has happened.
        self.fault: Fault | None = None
        self._skips = 0
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()

    def inject(self, fault: Fault, after: int = 0) -> None:
        """Applies `fault` once, when `after` responses of its kind have passed."""
        self._skips, self.fault = after, fault

    def pass_request(self, data: bytes) -> bytes:
        request = decode(data)
        # Only a watch request consists of one nested message that begins with a key.
        if list(request) == [1] and isinstance(request[1][0], bytes) and request[1][0].startswith(b"\n"):
            watch = decode(request[1][0])
            self.watched_ranges.append((*watch[1], *watch.get(2, [])))
        return data

    def pass_response(self, data: bytes) -> bytes:
        response = decode(data)
        if self.fault and self.fault(response):
            self._skips -= 1
            if self._skips < 0:
                self.fault = None
                return encode(response)
        return data


class _Handler(socketserver.BaseRequestHandler):
    server: EtcdRelay

    def handle(self) -> None:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.server.upstream)) as etcd:
            preface = self.request.recv(24, socket.MSG_WAITALL)
            etcd.sendall(preface)
            threading.Thread(target=_forward, args=[etcd, self.request, self.server.pass_response], daemon=True).start()
            _forward(self.request, etcd, self.server.pass_request)


def _forward(source: socket.socket, target: socket.socket, change: Callable[[bytes], bytes]) -> None:
    """Copies HTTP/2 frames, and passes each gRPC message that fills one DATA frame through `change`."""
    with contextlib.suppress(OSError), source.makefile("rb") as frames:
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while len(header := frames.read(9)) == 9:
            payload = frames.read(int.from_bytes(header[:3]))
            if header[3] == 0 and int.from_bytes(payload[:5]) == len(payload) - 5:
                message = change(payload[5:])
                payload = len(message).to_bytes(5) + message
            target.sendall(len(payload).to_bytes(3) + header[3:] + payload)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)
