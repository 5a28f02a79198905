#!/usr/bin/env python3
"""Upgrades three RaftPlug members from an earlier release to the current code, one at a time and under load.

Old and new members lead in turn, and install each other's snapshots. No member may stop, all digests must agree, and no
write may be lost, be queued twice or share its identity with another. The test runs once with a leader that the engine
names, and once with one that the members elect. upgrade_replicas.py does the same for replicas on etcd.

Some writes are proposed through the controller. The others are committed as entries of the application, which queues
them with RaftPlug.apply(appending:to:at:time:). If the earlier release lacks that call, they begin once all members are
new.
"""

import argparse
import asyncio
import contextlib
import itertools
import random
import shutil
import tempfile
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

import builds
from engine import TIMEOUT_SECONDS, Engine, Failure, Identity, Member, QueueEntry, Stopped, parse_entry


async def wait_until(description: str, condition: Callable[[], Awaitable[bool]]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not await condition():
        if time.monotonic() > deadline:
            raise Failure(f"timed out waiting until {description}")
        await asyncio.sleep(0.1)


async def wait_for_response(member: Member, request: str, expected: str) -> None:
    async def matches() -> bool:
        return await member.request(request) == expected

    await wait_until(f"{member} responds to '{request}' with '{expected}'", matches)


class Upgrade:
    def __init__(self, engine: Engine, seconds: float) -> None:
        self.engine = engine
        self.members = engine.members
        self.seconds = seconds
        self.sequences = itertools.count(1)
        self.acknowledged: set[int] = set()
        # The keys of the application's entries, in the order of the log.
        self.committed: list[str] = []
        self.is_writing = True

    async def run(self, old: Path, new: Path, old_has_committed_appends: bool) -> None:
        first, second, last = self.members
        for member in self.members:
            await member.start(old)
        await first.request("configure")
        writers = [self.engine.tasks.create_task(self.propose_writes()) for _ in range(4)]
        if old_has_committed_appends:
            writers.append(self.engine.tasks.create_task(self.commit_writes()))
        await self.step("all are old", leader=last)
        await first.stop()
        await first.start(new)
        await self.step("one is new", leader=last)
        await second.rebuild_from(first)
        await self.step(f"{second} has a snapshot of {first}", leader=first)
        await second.stop()
        await second.start(new)
        await self.step("two are new", leader=second)
        await first.rebuild_from(last)
        await self.step(f"{first} has a snapshot of {last}", leader=last)
        await last.stop()
        await last.start(new)
        if not old_has_committed_appends:
            writers.append(self.engine.tasks.create_task(self.commit_writes()))
        await self.step("all are new", leader=first)
        await first.request("raise-version")
        await self.step("the version is raised", leader=first)
        # Both a restart and a new leader open a session, at which all members must make the same jump in the numbers.
        await second.stop()
        await second.start(new)
        await self.step(f"{second} has restarted", leader=first)
        await self.step("the leader has changed", leader=second)
        await last.rebuild_from(first)
        await self.step(f"{last} has a snapshot of {first}", leader=last)
        self.is_writing = False
        await asyncio.gather(*writers)

        await wait_for_response(first, "queue eu", "")
        delivered = sorted(self.engine.delivered)
        self.check_writes("the replay to eu", delivered)
        for member in self.members:
            queue = [parse_entry(word) for word in (await member.request("queue ap")).split()]
            self.check_writes(f"the queue of ap on {member}", queue)
            for queued, replayed in zip(queue, delivered, strict=True):
                if queued != replayed:
                    raise Failure(f"{member} has {queued} for ap, but eu has received {replayed}")
        print_numbering(delivered)
        for member in self.members:
            await member.stop()

    async def propose_writes(self) -> None:
        """Appends through random members, and repeats each write until it is acknowledged."""
        while self.is_writing:
            sequence = next(self.sequences)
            while sequence not in self.acknowledged:
                member = random.choice([member for member in self.members if member.is_running])
                with contextlib.suppress(Stopped):
                    await member.request(f"append {sequence}")
                    self.acknowledged.add(sequence)
            await asyncio.sleep(0.05)

    async def commit_writes(self) -> None:
        """Commits entries of the application, also while members are stopped."""
        while self.is_writing:
            self.committed.append(f"committed-{len(self.committed) + 1}")
            self.engine.commit_write(self.committed[-1])
            await asyncio.sleep(0.02)

    async def step(self, description: str, leader: Member) -> None:
        """Lets a member replay under load, fails over through each member, and compares the members."""
        await self.make_leader(leader)
        batches = leader.batches

        async def has_replayed() -> bool:
            # A leader sends its second batch only after the log has acknowledged the first.
            return leader.batches >= batches + 2

        await wait_until(f"{leader} replays", has_replayed)
        await asyncio.sleep(self.seconds)
        for member in self.members:
            await wait_for_response(member, "members", "n1 n2 n3")
            await member.request("failover")
        index = await leader.request("check-digest")
        digests = [await member.request(f"digest {index}") for member in self.members]
        if len(set(digests)) != 1 or not digests[0]:
            raise Failure(f"the digests at index {index} are {digests}")
        writes = f"{len(self.acknowledged)} proposed and {len(self.committed)} committed writes"
        print(f"  {description}, {leader} leads: {writes}, equal digests at {index}", flush=True)

    async def make_leader(self, leader: Member) -> None:
        others = [member for member in self.members if member is not leader]
        if self.engine.mode == "named":
            self.engine.broadcast(f"leader {leader.name}")
        elif await leader.request("leads") != "true":
            # This engine needs no quorum, so the only running member wins the election.
            for member in others:
                await member.stop()
            await wait_for_response(leader, "leads", "true")
            for member in others:
                await member.start(member.program)
        await wait_for_response(leader, "leads", "true")
        for member in others:
            await wait_for_response(member, "leads", "false")

    def check_writes(self, place: str, entries: Sequence[QueueEntry]) -> None:
        """Checks that the entries are exactly the writes, at consecutive positions and with distinct identities."""
        keys = [entry.key for entry in entries]
        expected = [f"proposed-{sequence}" for sequence in self.acknowledged] + self.committed
        if sorted(keys) != sorted(expected) or [entry.position for entry in entries] != list(range(1, len(keys) + 1)):
            lost = sorted(set(expected).difference(keys))
            raise Failure(f"{place} has {len(entries)} entries for {len(expected)} writes; lost: {lost[:10]}")
        for entry, key in zip(committed_entries(entries), self.committed, strict=True):
            if entry.key != key:
                raise Failure(f"{place} has {entry.key} at position {entry.position}, where the log has {key}")
        owners: dict[Identity, str] = {}
        for entry in entries:
            if (owner := owners.setdefault(entry.identity, entry.key)) != entry.key:
                raise Failure(f"in {place}, {entry.identity} stands for both {owner} and {entry.key}")
        print(f"  {place} has each of the {len(entries)} writes at one position, with its own identity", flush=True)


def committed_entries(entries: Sequence[QueueEntry]) -> list[QueueEntry]:
    return [entry for entry in entries if entry.key.startswith("committed-")]


def print_numbering(entries: Sequence[QueueEntry]) -> None:
    """Shows which changes of the origin and which jumps of the sequence numbers the run has covered."""
    for origin, group in itertools.groupby(committed_entries(entries), lambda entry: entry.identity.origin):
        sequences = [entry.identity.sequence for entry in group]
        jumps = sum(later != earlier + 1 for earlier, later in itertools.pairwise(sequences))
        print(f"  the origin {origin} has {len(sequences)} committed writes, with {jumps} jumps", flush=True)


async def upgrade(old: Path, new: Path, old_has_committed_appends: bool, work: Path, seconds: float) -> None:
    for mode in ("named", "elected"):
        print(f"The leader is {mode}:", flush=True)
        (work / mode).mkdir()
        async with asyncio.TaskGroup() as tasks:
            await Upgrade(Engine(work / mode, mode, tasks), seconds).run(old, new, old_has_committed_appends)


def link_member(built: Path, program: Path) -> Path:
    flags = ["-D", "COMMITTED_APPENDS"] if builds.has_committed_appends(built) else []
    return builds.link("Member", built, program, *flags)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    earlier = parser.add_mutually_exclusive_group(required=True)
    earlier.add_argument("--commit", help="the commit of the earlier release, which is built")
    earlier.add_argument("--old", type=Path, help="a finished build of the earlier release")
    parser.add_argument("--new", type=Path, help="a finished build of the current code, such as .build-tests/release")
    parser.add_argument("--seconds", type=float, default=2, help="the duration of the load in each step")
    options = parser.parse_args()
    old_build = options.old or builds.build(options.commit)
    new_build = options.new or builds.build(None)
    work = Path(tempfile.mkdtemp(prefix="holdfast-upgrade-"))
    print(f"Logs and data, which remain after a failure: {work}", flush=True)
    old = link_member(old_build, work / "old")
    new = link_member(new_build, work / "new")
    asyncio.run(upgrade(old, new, builds.has_committed_appends(old_build), work, options.seconds))
    shutil.rmtree(work)
    print("The upgrade test passed.")


if __name__ == "__main__":
    main()
