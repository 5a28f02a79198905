"""A consensus engine for the processes of Member/main.swift, which orders their proposals in one list.

A plug needs only a total order and snapshot files from its engine. Unlike a real Raft library, this one lets the test
decide who leads and whose snapshot a member installs.
"""

import asyncio
import base64
import itertools
import json
import shutil
import time
from pathlib import Path
from typing import Any, NamedTuple

from upgrade_checks import TIMEOUT_SECONDS, Failure, ancient_report, ask_socket, check


class Stopped(Exception):
    """The member was stopped before it responded, so the outcome of the request is unknown."""


class Identity(NamedTuple):
    origin: str
    incarnation: int
    sequence: int


class QueueEntry(NamedTuple):
    position: int
    key: str
    identity: Identity


def parse_entry(word: str) -> QueueEntry:
    position, key, origin, incarnation, sequence = word.split(":")
    return QueueEntry(int(position), key, Identity(origin, int(incarnation), int(sequence)))


class Engine:
    def __init__(self, directory: Path, mode: str, tasks: asyncio.TaskGroup) -> None:
        self.directory = directory
        self.mode = mode
        self.tasks = tasks
        # Each entry is stored as the line that makes a member apply it.
        self.log: list[str] = []
        self.members = [Member(f"n{number}", self) for number in (1, 2, 3)]
        # The entries that the leaders have replayed.
        self.delivered: set[QueueEntry] = set()

    @property
    def running(self) -> list["Member"]:
        return [member for member in self.members if member.is_running]

    def commit_proposal(self, entry: str) -> None:
        """Commits an entry that a plug has proposed."""
        self.commit("apply", entry)

    def plant_report(self, version: int) -> None:
        note = {"report": {"_0": ancient_report(version), "leads": False}}
        self.commit_proposal(base64.b64encode(b"\0" + json.dumps(note).encode()).decode())

    def commit_write(self, key: str) -> None:
        """Commits an entry of the application, for which each member calls apply(appending:to:at:time:)."""
        self.commit("apply-append", f"{time.time_ns() // 1_000_000} {key}")

    def commit(self, callback: str, arguments: str) -> None:
        self.log.append(f"{callback} {len(self.log) + 1} {arguments}")
        self.broadcast(self.log[-1])

    def broadcast(self, line: str) -> None:
        for member in self.running:
            member.send(line)


class Member:
    program: Path
    process: asyncio.subprocess.Process
    reader: asyncio.Task[None]

    def __init__(self, name: str, engine: Engine) -> None:
        self.name = name
        self.engine = engine
        self.directory = engine.directory / name
        self.is_running = False
        # False while the member is expected to refuse changes, or to stop.
        self.takes_changes = True
        # The code of the error with which the plug has stopped.
        self.failure: str | None = None
        self.batches = 0
        self.snapshot: Path | None = None
        self.snapshot_index = 0
        self.request_ids = itertools.count()
        self.pending: dict[int, asyncio.Future[str]] = {}

    def __str__(self) -> str:
        return f"{self.name} ({self.program.name})"

    async def start(self, program: Path) -> None:
        """Starts the process and, as real engines do, restores its snapshot and redelivers the later entries."""
        self.program = program
        self.failure = None
        with (self.engine.directory / f"{self.name}.log").open("ab") as log:
            pipe = asyncio.subprocess.PIPE
            self.process = await asyncio.create_subprocess_exec(
                program,
                self.name,
                self.engine.mode,
                cwd=self.engine.directory,
                stdin=pipe,
                stdout=pipe,
                stderr=log,
                limit=1 << 26,
            )
        if self.snapshot:
            self.send(f"restore {self.snapshot.name}")
        for line in self.engine.log[self.snapshot_index :]:
            self.send(line)
        self.is_running = True
        self.reader = self.engine.tasks.create_task(self.read())

    async def stop(self) -> None:
        assert self.process.stdin
        self.is_running = False
        self.process.stdin.close()
        await asyncio.wait_for(self.reader, TIMEOUT_SECONDS)

    async def restart(self, program: Path) -> None:
        await self.stop()
        await self.start(program)

    async def take_snapshot_of(self, donor: "Member") -> None:
        """From its next start on, this member gets a new snapshot of the donor instead of the entries so far."""
        self.snapshot_index = len(self.engine.log)
        self.snapshot = self.engine.directory / f"{self.name}.snapshot"
        await donor.request(f"snapshot ./{self.snapshot.name}")

    async def rebuild_from(self, donor: "Member | None") -> None:
        """Deletes this member's store. It recovers from a snapshot of the donor, or without one from the whole log."""
        await self.stop()
        shutil.rmtree(self.directory)
        if donor:
            await self.take_snapshot_of(donor)
        else:
            self.snapshot = None
            self.snapshot_index = 0
        await self.start(self.program)

    async def ask_socket(self, request: str) -> Any:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while (response := await asyncio.to_thread(ask_socket, self.directory, request)) is None:
            check(time.monotonic() < deadline, f"{self} does not listen")
            await asyncio.sleep(0.1)
        return response

    def send(self, line: str) -> None:
        assert self.process.stdin
        self.process.stdin.write(f"{line}\n".encode())

    async def request(self, line: str) -> str:
        request_id = next(self.request_ids)
        self.pending[request_id] = asyncio.get_running_loop().create_future()
        self.send(f"{request_id} {line}")
        try:
            return await asyncio.wait_for(self.pending[request_id], TIMEOUT_SECONDS)
        except TimeoutError:
            raise Failure(f"{self} did not respond to '{line}'") from None

    async def read(self) -> None:
        """Handles the output of the process until it exits, and kills it if the test ends first."""
        assert self.process.stdout
        try:
            async for line in self.process.stdout:
                self.handle(*line.decode().split())
            status = await self.process.wait()
        finally:
            if self.process.returncode is None:
                self.process.kill()
                await self.process.wait()
        if status != 0 or self.is_running:
            raise Failure(f"{self} exited with status {status}")
        while self.pending:
            self.pending.popitem()[1].set_exception(Stopped())

    def handle(self, kind: str, *words: str) -> None:
        if kind == "propose":
            self.engine.commit_proposal(words[0])
        elif kind == "delivered":
            self.batches += 1
            self.engine.delivered.update(map(parse_entry, words))
        elif kind == "response":
            self.pending.pop(int(words[0])).set_result(" ".join(words[1:]))
        elif kind == "stopped":
            check(not self.takes_changes, f"{self} has stopped: {' '.join(words)}")
            self.failure = words[0]
        elif self.is_running:
            raise Failure(f"{self}: {kind} {' '.join(words)}")
