"""A relay on the loopback interface that does what bad networks do.

Started as `relay.py PORT TARGET`, it passes connections on to another port. Each line of the standard input is a command,
and one line of the standard output answers it:

up             accept connections, as at the start
down           close the port and all connections
refuse         accept connections, and end them at once
cut            end all connections
stall          hold all data back from now on
flow           pass all data on, first what was held back
lose           never pass on anything on the present connections, and do not end them
delay SECONDS  let data take this time, and connections twice as long
count          print the connections since the last count, and the most of them in one second
"""
import asyncio
import collections
import sys


class Link:
    def __init__(self, writers):
        self.writers = writers
        self.is_lost = False


class Relay:
    def __init__(self, port, target):
        self.port, self.target = port, target
        self.server = None
        self.refuses = False
        self.delay = 0.0
        self.flows = asyncio.Event()
        self.links = set()
        self.opened = []

    async def up(self):
        self.refuses = False
        if not self.server:
            self.server = await asyncio.start_server(self.accept, "127.0.0.1", self.port, backlog=1024)

    async def down(self):
        if self.server:
            self.server.close()
            self.server = None
        await self.cut()

    async def refuse(self):
        await self.up()
        self.refuses = True
        await self.cut()

    async def cut(self):
        for link in self.links:
            for writer in link.writers:
                writer.transport.abort()

    async def stall(self):
        self.flows.clear()

    async def flow(self):
        self.flows.set()

    async def lose(self):
        for link in self.links:
            link.is_lost = True

    async def count(self):
        seconds = collections.Counter(int(time) for time in self.opened)
        answer = f"{len(self.opened)} {max(seconds.values(), default=0)}"
        self.opened = []
        return answer

    async def accept(self, near_reader, near_writer):
        loop = asyncio.get_running_loop()
        self.opened.append(loop.time())
        if self.refuses:
            near_writer.transport.abort()
            return
        await asyncio.sleep(2 * self.delay)
        try:
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.target)
        except OSError:
            near_writer.transport.abort()
            return
        link = Link([near_writer, far_writer])
        self.links.add(link)
        pumps = [
            asyncio.create_task(self.pump(near_reader, far_writer, link)),
            asyncio.create_task(self.pump(far_reader, near_writer, link)),
        ]
        # HTTP/2 has no half-closed connections, so the end of one direction is the end of both.
        await asyncio.wait(pumps, return_when=asyncio.FIRST_COMPLETED)
        self.links.discard(link)
        for pump in pumps:
            pump.cancel()
        for writer in link.writers:
            writer.close()
        await asyncio.gather(*pumps, return_exceptions=True)

    async def pump(self, reader, writer, link):
        loop = asyncio.get_running_loop()
        pieces = asyncio.Queue(64)

        async def read():
            while data := await reader.read(65536):
                await pieces.put((loop.time() + self.delay, data))
            await pieces.put((loop.time() + self.delay, b""))

        reading = asyncio.create_task(read())
        try:
            while True:
                due, data = await pieces.get()
                await asyncio.sleep(max(0, due - loop.time()))
                await self.flows.wait()
                if link.is_lost:
                    await asyncio.Event().wait()
                if not data:
                    return
                writer.write(data)
                await writer.drain()
        finally:
            reading.cancel()


async def main():
    relay = Relay(int(sys.argv[1]), int(sys.argv[2]))
    await relay.flow()
    await relay.up()
    print(relay.port, flush=True)
    commands = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(commands), sys.stdin)
    while line := await commands.readline():
        name, *values = line.decode().split()
        if name == "delay":
            relay.delay = float(values[0])
            print(name, flush=True)
        else:
            print(await getattr(relay, name)() or name, flush=True)


asyncio.run(main())
