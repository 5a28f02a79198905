#!/usr/bin/env python3
"""Delivers a backlog through real rate limiters, and to receivers that are slow or restart, and prints the results.

The rows run side by side for 70 s, with the programs in the directory HOLDFAST_PROGRAMS. It needs nginx and HAProxy,
and for the plug a C compiler and libholdfast, which it finds with pkg-config. A row fails if a write is lost, repeated
or out of order, if the delivery stalls, or if a region that accepts batches becomes suspect. The shares are only
printed, because they depend on the machine's load.
"""

import argparse
import asyncio
import contextlib
import dataclasses
import json
import os
import pathlib
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import Any

SECONDS, WARM_UP_SECONDS = 70, 30
# The seconds at which the receiver of an outage row stops and starts again.
OUTAGES = [(5, 15), (22, 32.3), (39, 42.1), (49, 59.6)]

PLUG = r"""
#include <holdfast.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
static holdfast_plug *plug;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static uint64_t last;
static void check(holdfast_error *error) { if (error) { fprintf(stderr, "%s\n", error->message); exit(1); } }
static bool is_leading(uintptr_t context) { return true; }
static void propose(uintptr_t context, const void *entry, size_t size, uint64_t ticket) {
    pthread_mutex_lock(&lock);
    holdfast_free(holdfast_apply(plug, ++last, entry, size));
    pthread_mutex_unlock(&lock);
    holdfast_proposed(ticket, HOLDFAST_COMMITTED, NULL);
}
// The arguments are the options, the number of writes, and the requests that precede them.
int main(int count, char **arguments) {
    check(holdfast_open(arguments[1], NULL, 0, &plug));
    check(holdfast_connect(plug, propose, is_leading, 0));
    for (int i = 3; i < count; i++) check(holdfast_call(plug, arguments[i], NULL));
    int total = atoi(arguments[2]);
    holdfast_write *writes = calloc(total, sizeof *writes);
    for (int i = 0; i < total; i++) {
        char *key = malloc(12);
        writes[i] = (holdfast_write){.key = key, .key_size = sprintf(key, "%d", i + 1), .value = "v", .value_size = 1};
    }
    const char *region = "eu";
    int64_t time_ms;
    check(holdfast_check_append(plug, writes, 1, &region, 1, &time_ms));
    for (int i = 0; i < total; i += 1000) {
        size_t size = total - i < 1000 ? total - i : 1000;
        pthread_mutex_lock(&lock);
        check(holdfast_apply_append(plug, ++last, time_ms, writes + i, size, &region, 1));
        pthread_mutex_unlock(&lock);
    }
    pause();
}
"""


@dataclasses.dataclass(frozen=True)
class Row:
    sender: str  # node, plug or replay
    proxy: str  # nginx, haproxy or direct
    # What the proxy limits (requests), what the receiver limits (entries, bytes), or its fault (slow, outage).
    kind: str
    rate: float  # Requests a second for a limit on requests, and otherwise entries a second.
    status: int = 429
    burst: int = 0  # For HAProxy, the period of the counter in seconds.
    retry_after: bool = False
    pipelined: bool = False

    @property
    def batch(self) -> int:
        # Small batches at high rates keep the backlog, and so the processor time, small.
        return 255 if self.kind == "slow" else 4 if self.kind == "requests" and self.rate >= 20 else 32

    @property
    def writes(self) -> int:
        return int(self.rate * (SECONDS + 20) * (self.batch if self.kind == "requests" else 1)) + 500

    def __str__(self) -> str:
        words = [self.kind, self.sender, self.proxy, f"{self.rate:g}/s"]
        if self.kind not in ("slow", "outage"):
            words += [str(self.status), f"{'period' if self.proxy == 'haproxy' else 'burst'}={self.burst}"]
        return " ".join(words + ["Retry-After"] * self.retry_after + ["pipelined"] * self.pipelined)


def all_rows() -> Iterator[Row]:
    limiters = [("nginx", 0), ("nginx", 5), ("haproxy", 1)]
    refusals = [(429, False), (503, False), (429, True), (503, True)]
    # The senders and pipelining rotate, because the full product would overload a small machine.
    for i, rate in enumerate([0.5, 2, 20, 100]):
        for j, (proxy, burst) in enumerate(limiters):
            for k, (status, retry_after) in enumerate(refusals):
                if proxy == "haproxy" and rate <= 2 and status == 503:
                    continue  # This limiter can lock the sender out, as the manual says.
                sender = ["node", "plug", "replay"][(i + j + k) % 3]
                size = 10 if proxy == "haproxy" and rate < 1 else burst
                yield Row(sender, proxy, "requests", rate, status, size, retry_after, (i + j + k // 2) % 2 == 1)
    for kind in ("entries", "bytes"):
        for burst in (100, 10):  # The second allowance is less than a batch.
            for status, retry_after in refusals[:3]:
                yield Row("node", "direct", kind, 50, status, burst, retry_after)
    yield Row("node", "direct", "slow", 100)
    for proxy in ("direct", "nginx", "haproxy"):
        yield Row("node", proxy, "outage", 20)


class Receiver:
    """Records the batches of one row. The keys of the writes are the numbers from 1."""

    # The approximate length of a line, which converts a row's entries to bytes.
    LINE_BYTES = 150

    def __init__(self, row: Row, port: int) -> None:
        self.row = row
        self.port = port
        self.began = time.monotonic()
        self.applied = self.repeated = self.gaps = self.pipelined = self.probes = 0
        self.batches: list[tuple[float, int]] = []
        self.first_batch = asyncio.Event()
        self.progress = asyncio.Condition()
        self.worker = asyncio.Lock()
        self.tokens = float(row.burst)
        self.filled_at = self.began
        self.connections: set[asyncio.StreamWriter] = set()

    @property
    def now(self) -> float:
        return time.monotonic() - self.began

    async def start(self) -> None:
        self.server = await asyncio.start_server(self.serve, "127.0.0.1", self.port)

    def stop(self) -> None:
        self.server.close()
        for connection in list(self.connections):
            connection.close()

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections.add(writer)
        with contextlib.suppress(OSError, asyncio.IncompleteReadError, asyncio.CancelledError):
            while True:
                head = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
                headers = dict(re.findall(r"\n([\w-]+): *([^\r]*)", head))
                body = await reader.readexactly(int(headers.get("content-length", 0)))
                status = await self.receive(body, int(headers.get("holdfast-after", 0)))
                extra = "Holdfast-Window: 16\r\n" * self.row.pipelined
                extra += "Retry-After: 1\r\n" * (self.row.retry_after and status == self.row.status)
                writer.write(f"HTTP/1.1 {status} Status\r\nContent-Length: 0\r\n{extra}\r\n".encode())
        self.connections.discard(writer)
        writer.close()

    def admits(self, cost: float) -> bool:
        now = time.monotonic()
        self.tokens = min(self.row.burst, self.tokens + (now - self.filled_at) * self.row.rate)
        self.filled_at = now
        if cost > self.tokens:
            return False
        self.tokens -= cost
        return True

    async def receive(self, body: bytes, after: int) -> int:
        keys = [int(key) for key in re.findall(rb'"key":"(\d+)"', body)]
        if not keys:
            self.probes += self.first_batch.is_set()
            return 200
        if not self.first_batch.is_set():
            self.began = time.monotonic()
            self.first_batch.set()
        costs = {"entries": len(keys), "bytes": len(body) / self.LINE_BYTES}
        if self.row.kind in costs and not self.admits(costs[self.row.kind]):
            return self.row.status
        if self.row.kind == "slow":
            async with self.worker:
                await asyncio.sleep(len(keys) / self.row.rate)
        if self.row.pipelined:
            await asyncio.sleep(0.05)  # Without latency, the sender has no reason to pipeline.
        self.pipelined += after > 0
        async with self.progress:
            try:
                await asyncio.wait_for(self.progress.wait_for(lambda: self.applied >= after), 1)
            except TimeoutError:
                return 425
            before = self.applied
            for key in keys:
                self.repeated += key <= self.applied
                self.gaps += key > self.applied + 1
                self.applied = max(self.applied, key)
            self.batches.append((self.now, self.applied - before))
            self.progress.notify_all()
        return 200


def nginx_configuration(row: Row, front: int, back: int, work: pathlib.Path) -> str:
    burst = f"burst={row.burst} nodelay" if row.burst else ""
    limit = f"limit_req zone=limit {burst}; limit_req_status {row.status};" if row.kind == "requests" else ""
    paths = "".join(f"{name}_temp_path {work};" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    return f"""daemon off; master_process off; pid {work}/nginx.pid; error_log stderr crit; events {{}}
        http {{ access_log off; {paths} limit_req_zone $server_port zone=limit:1m rate={int(row.rate * 60)}r/m;
            map $status $delay {{ {row.status} "{"1" * row.retry_after}"; default ""; }}
            server {{ listen 127.0.0.1:{front};
                location / {{ {limit} add_header Retry-After $delay always; proxy_pass http://127.0.0.1:{back}; }} }} }}
    """


def haproxy_configuration(row: Row, front: int, back: int) -> str:
    lines = ["global", "nbthread 1", "maxconn 100", "listen region", "mode http", f"bind 127.0.0.1:{front}"]
    lines += [f"timeout {name} 60s" for name in ("connect", "client", "server")]
    if row.kind == "requests":
        response = f"status {row.status} content-type text/plain string limited"
        response += " hdr Retry-After 1" * row.retry_after
        lines += [
            f"stick-table type integer size 1 expire 60s store http_req_rate({row.burst}s)",
            "http-request track-sc0 int(1)",
            f"http-request return {response} if {{ sc_http_req_rate(0) gt {int(row.rate * row.burst)} }}",
        ]
    check = " check inter 100ms rise 1 fall 1" if row.kind == "outage" else ""
    return "\n".join([*lines, f"server receiver 127.0.0.1:{back}{check}", ""])


class Trial:
    """Runs the processes of one row, in a directory of its own."""

    def __init__(self, row: Row, work: pathlib.Path, ports: list[int], suspect_after_ms: int) -> None:
        self.row = row
        self.work = work
        self.back, self.front, self.api = ports
        # A 503 is no sign of life, so these regions need a timeout that is longer than the gaps between their batches.
        self.suspect_after_ms = max(suspect_after_ms, 15_000 if row.status == 503 else 0)
        # The manual demands four requests within the timeout of a limiter that counts the probes.
        self.suspect_after_ms = max(self.suspect_after_ms, int(4000 / row.rate))
        self.programs = pathlib.Path(os.environ["HOLDFAST_PROGRAMS"]).resolve()
        self.receiver = Receiver(row, self.back)
        self.processes: list[subprocess.Popen[bytes]] = []

    def spawn(self, *command: object) -> None:
        with open(self.work / "log", "ab") as log:
            self.processes.append(subprocess.Popen(list(map(str, command)), cwd=self.work, stdout=log, stderr=log))

    async def tool(self, arguments: str, text: str = "") -> list[Any]:
        command = [str(self.programs / "holdfast"), *arguments.split(), "--format", "jsonl"]
        output = await asyncio.to_thread(
            subprocess.check_output, command, cwd=self.work, input=text, text=True, timeout=120
        )
        return [json.loads(line) for line in output.splitlines()]

    async def prepare(self) -> None:
        row = self.row
        await self.receiver.start()
        if row.proxy == "nginx":
            (self.work / "proxy").write_text(nginx_configuration(row, self.front, self.back, self.work))
            self.spawn("nginx", "-e", "stderr", "-c", self.work / "proxy")
        elif row.proxy == "haproxy":
            (self.work / "proxy").write_text(haproxy_configuration(row, self.front, self.back))
            self.spawn("haproxy", "-db", "-f", "proxy")
        if row.sender == "plug":
            return
        await self.tool(f"init store --local us --regions us,eu --suspect-after-ms {self.suspect_after_ms}")
        extra = {"slow": "--timeout 1s", "outage": f"--rate {row.rate:g}"}.get(row.kind, "")
        await self.tool(f"region replay store --region eu --batch-entries {row.batch} {extra}")
        writes = "".join(f'{{"key":"{number + 1}","value":"v"}}\n' for number in range(row.writes))
        await self.tool("append store --region eu", writes)

    def start_sender(self) -> None:
        url = f"http://127.0.0.1:{self.back if self.row.proxy == 'direct' else self.front}/"
        if self.row.sender == "node":
            listen = f"127.0.0.1:{self.api}"
            self.spawn(self.programs / "holdfast-node", "store", "--listen", listen, "--region", f"eu={url}")
        elif self.row.sender == "replay":
            self.spawn(self.programs / "holdfast", "replay", "store", "--region", "eu", "--post", url)
        else:
            options = json.dumps({"path": "store", "cluster": "trial", "name": "n1", "sinks": {"eu": url}})
            create = json.dumps({"local": "us", "regions": ["us", "eu"], "suspectAfterMs": self.suspect_after_ms})
            replay = json.dumps({"region": "eu", "batchEntries": self.row.batch})
            requests = [f"create {create}", f"set-replay {replay}", "look {}"]
            self.spawn(self.work.parent / "plug", options, self.row.writes, *requests)

    async def run(self) -> bool:
        row, receiver = self.row, self.receiver
        self.start_sender()
        try:
            await asyncio.wait_for(receiver.first_batch.wait(), 60)
        except TimeoutError:
            print(f"FAILED {row}: no batch\n{(self.work / 'log').read_text()[-1000:]}", flush=True)
            return False
        began_ms = time.time() * 1000
        for down, up in OUTAGES if row.kind == "outage" else []:
            await asyncio.sleep(down - receiver.now)
            receiver.stop()
            await asyncio.sleep(up - receiver.now)
            await receiver.start()
        await asyncio.sleep(SECONDS - receiver.now)
        return await self.report(began_ms)

    async def report(self, began_ms: float) -> bool:
        row, receiver = self.row, self.receiver
        sizes = [size for at, size in receiver.batches if WARM_UP_SECONDS <= at < SECONDS]
        used = sizes.count(row.batch) if row.kind == "requests" else sum(sizes)
        result = f"{used / (row.rate * (SECONDS - WARM_UP_SECONDS)):.0%} used"
        if row.kind == "outage":
            delays = [min((at - up for at, _ in receiver.batches if at >= up), default=SECONDS) for _, up in OUTAGES]
            result = "served after " + ", ".join(f"{delay:.2f}" for delay in delays) + " s"
        # A plug's store can only be read through the running member, so the sender is not stopped first.
        queue = next(queue for queue in await self.tool("region status store") if queue["region"] == "eu")
        events = [event for event in await self.tool("history store") if event["atMs"] > began_ms]
        suspicions = sum(event["event"] == "suspect" and event["region"] == "eu" for event in events)
        faults = {
            "lost": queue["acknowledged"] > receiver.applied or queue["acknowledged"] + queue["entries"] != row.writes,
            "out of order": receiver.gaps > 0,
            # A batch that times out, or that is cancelled in a pipeline, is rightly sent again.
            "repeated": receiver.repeated > 0 and row.kind not in ("slow", "outage") and not row.pipelined,
            "stalled": not any(sizes),
            "suspect": suspicions > 0 and row.kind != "outage",
        }
        failed = ", ".join(name for name, is_present in faults.items() if is_present)
        counts = f"{receiver.applied} writes, {receiver.repeated} repeated, {receiver.pipelined} pipelined"
        counts += f", {receiver.probes} probes, {suspicions} suspicions"
        print(f"{row!s:68} {result}; {counts}{f'; FAILED: {failed}' if failed else ''}", flush=True)
        return not failed

    def stop(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()


def free_ports(count: int) -> list[int]:
    # These are below the ephemeral range, so that no outgoing connection takes one before its server has started.
    ports: list[int] = []
    for port in range(25000 + os.getpid() % 20 * 300, 32000):
        with socket.socket() as candidate, contextlib.suppress(OSError):
            candidate.bind(("127.0.0.1", port))
            ports.append(port)
        if len(ports) == count:
            break
    return ports


def compile_plug(path: pathlib.Path) -> None:
    flags = subprocess.check_output(["pkg-config", "--cflags", "--libs", "holdfast"], text=True).split()
    subprocess.run(["cc", "-pthread", "-o", path, "-xc", "-", *flags], input=PLUG, text=True, check=True)


async def run_rows(rows: list[Row], work: pathlib.Path, suspect_after_ms: int) -> bool:
    if any(row.sender == "plug" for row in rows):
        await asyncio.to_thread(compile_plug, work / "plug")
    ports = free_ports(3 * len(rows))
    trials = [Trial(row, work / str(i), ports[3 * i : 3 * i + 3], suspect_after_ms) for i, row in enumerate(rows)]
    try:
        for trial in trials:
            trial.work.mkdir()
        await asyncio.gather(*(trial.prepare() for trial in trials))
        return all(await asyncio.gather(*(trial.run() for trial in trials)))
    finally:
        for trial in trials:
            trial.stop()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pattern", nargs="?", default="", help="a regular expression that selects rows by their names")
    parser.add_argument("--suspect-after-ms", type=int, default=2000)
    parser.add_argument("--jobs", type=int, default=16, help="how many rows run at once")
    arguments = parser.parse_args()
    os.environ["PATH"] += ":/usr/sbin"
    rows = [row for row in all_rows() if re.search(arguments.pattern, str(row))]
    if not rows:
        parser.error("no row matches")
    waves = -(-len(rows) // arguments.jobs)
    passed = True
    for wave in range(waves):
        with tempfile.TemporaryDirectory() as work:
            passed &= asyncio.run(run_rows(rows[wave::waves], pathlib.Path(work), arguments.suspect_after_ms))
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
