"""A gRPC server on the loopback interface that answers like a member of etcd, but with a fault that the protocols allow.

Started as `faulty_etcd.py FAULT [VALUE]`, it prints its port. Each line of the standard input makes it print three
numbers: how many connections and calls came, and how many bytes it has sent to watches. The faults:

late SECONDS   greets each connection after this time
goaway COUNT   ends each connection in an orderly way after this number of calls
refuse         refuses every call before it begins
few            allows one call at a time on each connection
interim        sends an interim answer before each answer
page           answers every call with a web page, as a login page does
http1          understands only HTTP/1
hang-up        greets, then ends the connection
flood MIB      sends so much to each watch, cut into frames without regard to messages
"""
import asyncio
import sys

import h2.config
import h2.connection
import h2.errors
import h2.events
import h2.exceptions
import h2.settings
import hyperframe.frame

FRAME = 16384
VALUE = b"v" * 60000

fault = sys.argv[1]
value = float(sys.argv[2]) if len(sys.argv) > 2 else 0
counts = {"connections": 0, "calls": 0, "watched": 0}
revision = 100


def number(value):
    """A protobuf integer of variable length."""
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    return bytes(out) + bytes([value])


def field(tag, value):
    """A protobuf field: a number, or bytes."""
    if isinstance(value, int):
        return number(tag << 3) + number(value)
    return number(tag << 3 | 2) + number(len(value)) + value


def header():
    return field(1, field(1, 7) + field(3, revision))


def message(body):
    return b"\0" + len(body).to_bytes(4, "big") + body


class Member:
    """One connection."""

    def __init__(self, reader, writer):
        self.reader, self.writer = reader, writer
        config = h2.config.H2Configuration(client_side=False, validate_inbound_headers=False)
        self.http = h2.connection.H2Connection(config)
        self.paths = {}
        self.requests = {}
        self.last = None
        self.tasks = set()
        self.window = asyncio.Event()

    def flush(self):
        self.writer.write(self.http.data_to_send())

    async def run(self):
        if fault == "http1":
            await self.reader.read(1)
            self.writer.write(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n")
            self.writer.close()
            return
        if fault == "late":
            await asyncio.sleep(value)
        if fault == "few":
            codes = h2.settings.SettingCodes
            limits = {codes.MAX_CONCURRENT_STREAMS: 1, codes.MAX_HEADER_LIST_SIZE: 65536}
            self.http.local_settings = h2.settings.Settings(client=False, initial_values=limits)
        self.http.initiate_connection()
        self.flush()
        if fault == "hang-up":
            await self.writer.drain()
            await self.reader.read(1)
            self.writer.close()
            return
        try:
            while data := await self.reader.read(65536):
                for event in self.http.receive_data(data):
                    self.take(event)
                self.flush()
        except (ConnectionError, h2.exceptions.ProtocolError):
            pass
        finally:
            for task in self.tasks:
                task.cancel()
            self.writer.close()

    def take(self, event):
        stream = getattr(event, "stream_id", None)
        if isinstance(event, h2.events.RequestReceived):
            self.paths[stream] = dict(event.headers)[b":path"].decode()
            self.requests[stream] = b""
        elif isinstance(event, h2.events.DataReceived):
            self.http.acknowledge_received_data(event.flow_controlled_length, stream)
            self.requests[stream] += event.data
            # The request of a watch stays open.
            if "Watch" in self.paths[stream]:
                self.begin(stream)
        elif isinstance(event, h2.events.StreamEnded) and "Watch" not in self.paths[stream]:
            self.begin(stream)
        elif isinstance(event, h2.events.WindowUpdated):
            self.window.set()

    def begin(self, stream):
        if self.last is not None:
            return
        counts["calls"] += 1
        task = asyncio.create_task(self.answer(stream))
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        if fault == "goaway" and len(self.requests) >= value:
            # The calls up to this one are still answered.
            self.last = stream
            goaway = hyperframe.frame.GoAwayFrame(0)
            goaway.last_stream_id = stream
            self.flush()
            self.writer.write(goaway.serialize())

    async def answer(self, stream):
        global revision
        path = self.paths[stream]
        try:
            if fault == "refuse":
                self.http.reset_stream(stream, h2.errors.ErrorCodes.REFUSED_STREAM)
                return
            if fault == "interim":
                self.http.send_headers(stream, [(":status", "103"), ("link", "</x>")])
            if fault == "page":
                self.http.send_headers(stream, [(":status", "200"), ("content-type", "text/html")])
                self.http.send_data(stream, b"<html>Log in first</html>", end_stream=True)
                return
            self.http.send_headers(stream, [(":status", "200"), ("content-type", "application/grpc")])
            if "Watch" in path:
                await self.watch(stream)
                return
            body = header()
            if "Txn" in path:
                revision += 1
                body = header() + field(2, 1)
            elif b"/head" in self.requests[stream]:
                body += field(2, field(1, b"holdfast/head") + field(3, revision))
            self.http.send_data(stream, message(body))
            self.http.send_headers(stream, [("grpc-status", "0")], end_stream=True)
        except h2.exceptions.ProtocolError:
            pass
        finally:
            self.flush()

    async def watch(self, stream):
        """Sends one entry after the other, in frames of one size that begin and end anywhere in a message."""
        global revision
        self.http.send_data(stream, message(header() + field(3, 1)))
        left, pending = (int(value) << 20 if fault == "flood" else 0), b""
        version = 0
        while left > 0:
            while len(pending) < 4 * FRAME:
                revision += 1
                entry = field(1, b"holdfast/log/x") + field(3, revision) + field(5, VALUE)
                version += 1
                head = field(1, b"holdfast/head") + field(3, revision) + field(4, version)
                pending += message(header() + field(11, field(2, entry)) + field(11, field(2, head)))
            while len(pending) >= FRAME:
                if self.http.local_flow_control_window(stream) < FRAME:
                    self.window.clear()
                    self.flush()
                    await self.window.wait()
                    continue
                self.http.send_data(stream, pending[:FRAME])
                pending = pending[FRAME:]
                left -= FRAME
                counts["watched"] += FRAME
            self.flush()
            await self.writer.drain()


async def accept(reader, writer):
    counts["connections"] += 1
    await Member(reader, writer).run()


async def main():
    server = await asyncio.start_server(accept, "127.0.0.1", 0, backlog=1024)
    print(server.sockets[0].getsockname()[1], flush=True)
    commands = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(commands), sys.stdin)
    while await commands.readline():
        print(*counts.values(), flush=True)


asyncio.run(main())
