"""A TCP relay on loopback that adds a round-trip time and limits the bandwidth, without packet loss or slow start."""

import asyncio
import contextlib


class Direction:
    """One direction of the link, which all connections share."""

    def __init__(self, delay: float, bytes_per_second: float) -> None:
        self.delay, self.bytes_per_second, self.busy_until = delay, bytes_per_second, 0.0

    async def carry(self, source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
        loop = asyncio.get_running_loop()
        with contextlib.suppress(OSError):
            while chunk := await source.read(1 << 16):
                self.busy_until = max(self.busy_until, loop.time()) + len(chunk) / self.bytes_per_second
                loop.call_at(self.busy_until + self.delay, self.arrive, chunk, target)
                # Like a router, the link buffers only a little, so a fast sender feels back pressure.
                await asyncio.sleep(self.busy_until - loop.time() - 0.02)
        await asyncio.sleep(max(0, self.busy_until - loop.time()) + self.delay + 0.001)
        target.close()

    @staticmethod
    def arrive(chunk: bytes, target: asyncio.StreamWriter) -> None:
        if not target.is_closing():
            target.write(chunk)


def relay(port: int, far_port: int, round_trip: float, bits_per_second: float) -> None:
    """Runs until the process is killed."""
    out, back = (Direction(round_trip / 2, bits_per_second / 8) for _ in range(2))

    async def connect(near_reader: asyncio.StreamReader, near_writer: asyncio.StreamWriter) -> None:
        await asyncio.sleep(round_trip)  # The TCP handshake.
        with contextlib.suppress(OSError), contextlib.closing(near_writer):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", far_port)
            await asyncio.gather(out.carry(near_reader, far_writer), back.carry(far_reader, near_writer))

    async def serve() -> None:
        await (await asyncio.start_server(connect, "127.0.0.1", port)).serve_forever()

    asyncio.run(serve())
