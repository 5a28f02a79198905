"""A client for the control socket of a Holdfast service. It needs nothing but Python 3.

    with Holdfast("./store") as store:
        store.append(["eu"], [{"key": "user:7", "value": "blue"}])
"""

import base64
import json
import os
import socket
import struct


class HoldfastError(Exception):
    """An error of the service. `code` says what to do; after 'outcomeUnknown', the change may have been made."""

    def __init__(self, members):
        super().__init__(f"{members['code']}: {members['message']}")
        self.code, self.members = members["code"], members


class Holdfast:
    """One connection, for one thread at a time. After the error 'closed', connect again and repeat the call."""

    def __init__(self, directory):
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        # The path of a socket has at most 107 bytes. One through a descriptor of the directory always fits.
        place = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        try:
            self._socket.connect(f"/proc/self/fd/{place}/control.sock")
        finally:
            os.close(place)
        self._input = self._socket.makefile("rb")
        self.request("hello", version=1)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._input.close()
        self._socket.close()

    def request(self, kind, lines=(), **members):
        """Sends any request of the protocol. Returns the members of the answer, and its other lines."""
        body = f"{kind} {''.join(json.dumps(line) + chr(10) for line in [members, *lines])}".encode()
        lost = "outcomeUnknown"
        try:
            self._socket.sendall(struct.pack(">I", len(body)) + body)
        except ConnectionError:
            lost = "closed"  # The service has not got the request. It may have said why.
        try:
            head, *rest = self._read(*struct.unpack(">I", self._read(4))).splitlines()
        except ConnectionError:
            raise HoldfastError({"code": lost, "message": "The service ended before it answered."}) from None
        outcome, _, text = head.partition(b" ")
        if outcome != b"ok":
            raise HoldfastError(json.loads(text))
        return json.loads(text), [json.loads(line) for line in rest]

    def _read(self, count):
        data = self._input.read(count)
        if len(data) < count:
            raise ConnectionResetError
        return data

    def append(self, regions, writes):
        """Queues writes for regions, durably. Keys and values are text or bytes. Returns a receipt for each region.

        Give each write an origin, an incarnation and a sequence: then a repeated call queues nothing twice.
        """
        lines = [dict(_member(name, value) for name, value in write.items()) for write in writes]
        return self.request("append", lines, regions=regions)[0]["receipts"]

    def health(self):
        """The health of the store and of each region."""
        return self.request("health")[0]

    def pause(self, region, reason=""):
        """Pauses the replay to a region."""
        self.request("pause", region=region, reason=reason)

    def resume(self, region):
        """Ends that pause."""
        self.request("resume", region=region)

    def batches(self, region, entries=256, wait_ms=0):
        """Yields lists of entries, with keys and values as bytes, until the queue has been empty for `wait_ms`.

        A batch is acknowledged when you ask for the next one. After an exception or a crash it comes again.
        """
        while True:
            answer, batch = self.request("batch", region=region, entries=entries, waitMs=wait_ms)
            if not batch:
                return
            yield [_entry(line) for line in batch]
            self.request("ack", region=region, through=batch[-1]["position"], batch=answer["batch"])


def _member(name, value):
    return (name + "Base64", base64.b64encode(value).decode()) if isinstance(value, bytes) else (name, value)


def _entry(line):
    for name in ("key", "value", "clock"):
        encoded = line.pop(name + "Base64", None)
        line[name] = line.get(name, "").encode() if encoded is None else base64.b64decode(encoded)
    return line
