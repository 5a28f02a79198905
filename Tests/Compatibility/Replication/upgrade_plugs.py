#!/usr/bin/env python3
"""Upgrades three RaftPlug members from the previous release to the current code, one at a time and under load.

In each scenario, the digests must agree after every step, and no write may be lost, be queued twice or share its
identity with another. Each runs once with a leader that the engine names, and once with one that the members elect.

  rolling    Old and new members lead in turn, and install each other's snapshots. The log reaches the new command
             version without an operator's request, and an empty member then replays it from its first entry.
  blocked    The same for a log that a member of a still earlier release has kept at its version. That member blocks the
             raise for a time, and then falls silent.
  absent     An old member misses the upgrade, so an operator raises the version. The member returns, stops with its
             store intact when it reads the raise from the log, and continues after its upgrade.
  snapshot   The same after the engine has trimmed its log, so that the member must install a snapshot.

Some writes are proposed through the controller. The others are committed as entries of the application, which queues
them with RaftPlug.apply(appending:to:at:time:). upgrade_replicas.py has the same scenarios for replicas on etcd.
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
from typing import NamedTuple

import builds
from engine import Engine, Identity, Member, QueueEntry, Stopped, parse_entry
from upgrade_checks import (
    ANCIENT,
    NEW_VERSION,
    OLD_VERSION,
    TIMEOUT_SECONDS,
    Failure,
    check,
    check_refusal,
    check_store,
    named_in_notices,
    say,
)

SCENARIOS = ["rolling", "blocked", "absent", "snapshot"]
MODES = ["named", "elected"]
# How long a leader listens for other members before it raises the version.
LISTENING_SECONDS = 10


class Programs(NamedTuple):
    old: Path
    new: Path
    tool: Path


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


async def wait_for_version(version: int, members: list[Member]) -> None:
    async def matches() -> bool:
        return {(await member.ask_socket("member")).get("commandVersion") for member in members} == {version}

    await wait_until(f"the version is {version}", matches)


class Upgrade:
    def __init__(self, scenario: str, engine: Engine, programs: Programs, seconds: float) -> None:
        self.scenario = scenario
        self.programs = programs
        self.engine = engine
        self.members = engine.members
        self.seconds = seconds
        self.sequences = itertools.count(1)
        self.acknowledged: set[int] = set()
        # The keys of the application's entries, in the order of the log.
        self.committed: list[str] = []
        self.is_writing = True

    async def run(self) -> None:
        for member in self.members:
            await member.start(self.programs.old)
        if self.scenario == "blocked":
            # The previous release gives a new deployment the lowest version in the members' reports.
            self.engine.plant_report(OLD_VERSION - 1)
        await self.members[0].request("configure")
        writers = [self.engine.tasks.create_task(self.propose_writes()) for _ in range(4)]
        writers.append(self.engine.tasks.create_task(self.commit_writes()))
        await self.step("all are old", leader=self.members[-1])
        if self.scenario in ("absent", "snapshot"):
            await self.upgrade_without_one()
        else:
            await self.upgrade_all()
        self.is_writing = False
        await asyncio.gather(*writers)
        await self.check_queues()
        for member in self.members:
            await member.stop()

    async def forget_planted_report(self) -> None:
        response = await self.members[0].ask_socket(f'forget {{"member":"{ANCIENT}"}}')
        check(response == {}, f"the planted member was not forgotten: {response}")

    async def upgrade_all(self) -> None:
        first, second, last = self.members
        new = self.programs.new
        if self.scenario == "blocked":
            await self.upgrade_while_blocked(first)
        else:
            await first.restart(new)
        await wait_for_version(OLD_VERSION, [first])
        await self.step("one is new", leader=last)
        await second.rebuild_from(first)
        await self.step(f"{second} has a snapshot of {first}", leader=first)
        await self.check_waits_for([second, last], first)
        check_refusal(await first.ask_socket("raise-version"), "illegalTransition", second.name, last.name)
        await second.restart(new)
        await self.step("two are new", leader=second)
        await first.rebuild_from(last)
        await self.step(f"{first} has a snapshot of {last}", leader=last)
        await self.step(f"{last} is the only old member", leader=second, seconds_min=LISTENING_SECONDS)
        await self.check_waits_for([last], second)
        await last.restart(new)
        await self.step("all are new", leader=first)
        await wait_for_version(NEW_VERSION, self.members)
        await self.check_waits_for([], first, NEW_VERSION)
        # Both a restart and a new leader open a session, at which all members must make the same jump in the numbers.
        await second.rebuild_from(None)
        await self.step(f"the version is {NEW_VERSION}, and {second} has replayed the whole log", leader=first)
        await self.step("the leader has changed", leader=second)
        await last.rebuild_from(first)
        await self.step(f"{last} has a snapshot of {first}", leader=last)
        await wait_for_version(NEW_VERSION, self.members)

    async def upgrade_while_blocked(self, member: Member) -> None:
        """Upgrades the first member while another reports that it does not know the minimum version."""

        async def repeat_report() -> None:
            while True:
                self.engine.plant_report(OLD_VERSION - 1)
                await asyncio.sleep(0.3)

        reporting = self.engine.tasks.create_task(repeat_report())
        member.takes_changes = False
        await member.restart(self.programs.new)
        await self.step(f"{member} only follows", leader=self.members[-1])
        check_refusal(await member.ask_socket('pause {"region":"ap"}'), "logUnavailable", ANCIENT)
        check(not (await member.ask_socket("health"))["canServe"], f"{member} reports that it can serve")
        await self.check_cannot_lead(member)
        await self.step(f"{member} has declined to lead", leader=self.members[-1])
        status = await member.ask_socket("member")
        check(status["commandVersion"] == OLD_VERSION - 1, f"{member} has raised the version: {status}")
        # Silence must end the block, although the member is still known.
        reporting.cancel()
        await wait_for_version(OLD_VERSION, [member])
        member.takes_changes = True
        await self.forget_planted_report()

    async def check_cannot_lead(self, member: Member) -> None:
        """Makes a member the only candidate, and checks that it neither leads nor replays."""
        others = [other for other in self.members if other is not member]
        self.engine.broadcast(f"leader {member.name}")
        for other in others:
            await other.stop()
        batches = member.batches
        await asyncio.sleep(self.seconds)
        check(await member.request("leads") == "false" and member.batches == batches, f"{member} leads")
        for other in others:
            await other.start(other.program)

    async def upgrade_without_one(self) -> None:
        first, second, absent = self.members
        await absent.stop()
        for member in first, second:
            if self.scenario == "snapshot":
                # The absent member's reports are not delivered again, so only the file of known members names it.
                await member.take_snapshot_of(member)
            await member.restart(self.programs.new)
            await self.step(f"{absent} is absent, and {member} is upgraded", leader=member)
        await self.check_waits_for([absent], first)

        async def is_refused_only_for_the_count() -> bool:
            response = await first.ask_socket('raise-version {"members":3}')
            check_refusal(response, "illegalTransition")
            # The absent member counts as running until it has been silent for ten seconds.
            return absent.name not in response["message"]

        await wait_until(f"{absent} counts as absent", is_refused_only_for_the_count)
        # The leader would raise the version during this step if it overlooked the absent member.
        await self.step(f"{absent} is silent", leader=second, seconds_min=LISTENING_SECONDS)
        await self.check_waits_for([absent], second)
        response = await first.ask_socket('raise-version {"members":2}')
        check(response == {}, f"the version was not raised: {response}")
        await wait_for_version(NEW_VERSION, [first, second])
        await self.step(f"an operator has raised the version to {NEW_VERSION}", leader=first)
        if self.scenario == "snapshot":
            await absent.take_snapshot_of(first)
        await self.check_old_member_stops(absent)
        await absent.start(self.programs.new)
        await self.step(f"{absent.name} has stopped with the old program, and continues", leader=absent)
        await wait_for_version(NEW_VERSION, self.members)

    async def check_old_member_stops(self, member: Member) -> None:
        async def has_stopped() -> bool:
            return member.failure is not None

        member.takes_changes = False
        await member.start(self.programs.old)
        await wait_until(f"{member} stops", has_stopped)
        await member.stop()
        # A snapshot has a new feature bit if the primary has changed since the raise.
        codes = ["unknownCommand", "formatTooNew"] if self.scenario == "snapshot" else ["unknownCommand"]
        check(member.failure in codes, f"{member} has stopped with {member.failure}")
        await asyncio.to_thread(check_store, self.programs.tool, member.directory)
        member.takes_changes = True

    async def check_waits_for(self, awaited: list[Member], witness: Member, version: int = OLD_VERSION) -> None:
        """Checks that the witness's health names exactly these members, and that the log is at this version."""
        names, expected = [each.name for each in self.members], [each.name for each in awaited]

        async def matches() -> bool:
            return named_in_notices(await witness.ask_socket("health"), names) == expected

        await wait_until(f"the health of {witness} names {expected}", matches)
        status = await witness.ask_socket("member")
        check(status["commandVersion"] == version, f"the version is not {version}: {status}")

    async def check_queues(self) -> None:
        await wait_for_response(self.members[0], "queue eu", "")
        delivered = sorted(self.engine.delivered)
        self.check_writes("the replay to eu", delivered)
        for member in self.members:
            queue = [parse_entry(word) for word in (await member.request("queue ap")).split()]
            self.check_writes(f"the queue of ap on {member}", queue)
            for queued, replayed in zip(queue, delivered, strict=True):
                if queued != replayed:
                    raise Failure(f"{member} has {queued} for ap, but eu has received {replayed}")
        print_numbering(delivered)

    async def propose_writes(self) -> None:
        """Appends through random members, and repeats each write until it is acknowledged."""
        while self.is_writing:
            sequence = next(self.sequences)
            while sequence not in self.acknowledged:
                if not (candidates := [member for member in self.engine.running if member.takes_changes]):
                    await asyncio.sleep(0.05)
                    continue
                with contextlib.suppress(Stopped):
                    await random.choice(candidates).request(f"append {sequence}")
                    self.acknowledged.add(sequence)
            await asyncio.sleep(0.05)

    async def commit_writes(self) -> None:
        """Commits entries of the application, also while members are stopped."""
        while self.is_writing:
            self.committed.append(f"committed-{len(self.committed) + 1}")
            self.engine.commit_write(self.committed[-1])
            await asyncio.sleep(0.02)

    async def step(self, description: str, leader: Member, seconds_min: float = 0) -> None:
        """Lets a member replay under load, fails over through each member, and compares the members."""
        await self.make_leader(leader)
        batches = leader.batches

        async def has_replayed() -> bool:
            # A leader sends its second batch only after the log has acknowledged the first.
            return leader.batches >= batches + 2

        await wait_until(f"{leader} replays", has_replayed)
        await asyncio.sleep(max(self.seconds, seconds_min))
        for member in self.engine.running:
            await self.wait_for_reports(member)
            if member.takes_changes:
                await member.request("failover")
        index = await leader.request("check-digest")
        digests = [await member.request(f"digest {index}") for member in self.engine.running]
        if len(set(digests)) != 1 or not digests[0]:
            raise Failure(f"the digests at index {index} are {digests}")
        writes = f"{len(self.acknowledged)} proposed and {len(self.committed)} committed writes"
        say(f"  {description}, {leader} leads: {writes}, equal digests at {index}")

    async def wait_for_reports(self, member: Member) -> None:
        async def knows_all() -> bool:
            known = (await member.request("members")).split()
            return all(other.name in known for other in self.engine.running)

        await wait_until(f"{member} has the reports of all running members", knows_all)

    async def make_leader(self, leader: Member) -> None:
        others = [member for member in self.engine.running if member is not leader]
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
        say(f"  {place} has each of the {len(entries)} writes at one position, with its own identity")


def committed_entries(entries: Sequence[QueueEntry]) -> list[QueueEntry]:
    return [entry for entry in entries if entry.key.startswith("committed-")]


def print_numbering(entries: Sequence[QueueEntry]) -> None:
    """Shows which changes of the origin and which jumps of the sequence numbers the run has covered."""
    for origin, group in itertools.groupby(committed_entries(entries), lambda entry: entry.identity.origin):
        sequences = [entry.identity.sequence for entry in group]
        jumps = sum(later != earlier + 1 for earlier, later in itertools.pairwise(sequences))
        say(f"  the origin {origin} has {len(sequences)} committed writes, with {jumps} jumps")


async def upgrade(scenario: str, mode: str, work: Path, programs: Programs, seconds: float) -> None:
    say(f"Scenario '{scenario}', in which the leader is {mode}:")
    work.mkdir()
    async with asyncio.TaskGroup() as tasks:
        await Upgrade(scenario, Engine(work, mode, tasks), programs, seconds).run()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    previous = parser.add_mutually_exclusive_group(required=True)
    previous.add_argument("--commit", help="the commit of the previous release, which is built")
    previous.add_argument("--old", type=Path, help="a finished build of the previous release")
    parser.add_argument("--new", type=Path, help="a finished build of the current code, such as .build-tests/release")
    parser.add_argument("--scenario", action="append", choices=SCENARIOS, help="a scenario to run (default: all)")
    parser.add_argument("--leader", action="append", choices=MODES, help="how the leader is chosen (default: both)")
    parser.add_argument("--seconds", type=float, default=2, help="the duration of the load in each step")
    options = parser.parse_args()
    old_build = options.old or builds.build(options.commit)
    new_build = options.new or builds.build(None)
    tool = new_build / "holdfast" if options.new else builds.build_program("holdfast")
    work = Path(tempfile.mkdtemp(prefix="holdfast-upgrade-"))
    say(f"Logs and data, which remain after a failure: {work}")
    old = builds.link("Member", old_build, work / "old")
    new = builds.link("Member", new_build, work / "new")
    for scenario, mode in itertools.product(options.scenario or SCENARIOS, options.leader or MODES):
        asyncio.run(upgrade(scenario, mode, work / f"{scenario}-{mode}", Programs(old, new, tool), options.seconds))
    shutil.rmtree(work)
    say("The upgrade test passed.")


if __name__ == "__main__":
    main()
