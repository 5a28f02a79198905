"""Backups, snapshots and readers, which run while the store changes."""

import pathlib
import select

from commands import Result, Subcommand
from deployment import REGIONS
from entries import Queue, Write
from session import Session
from world import Backup

from actions.registry import ALONE, Topic, action
from actions.writes import append_to, backlog


def check_backup(session: Session, path: str) -> bool:
    result = session.run("holdfast check", path, level="deep")
    if not result.is_ok:
        session.outcome.violate("a copy does not check clean", result.errors)
    return result.is_ok


def load_dump(session: Session, dump: str, store: str) -> bool:
    result = _load(session, dump, store)
    if not result.is_ok:
        session.outcome.violate("a dump does not load", result.errors)
    return result.is_ok and check_backup(session, store)


def _load(session: Session, dump: str, store: str) -> Result:
    file = pathlib.Path(session.deployment.new_name("dump"))
    file.write_text(dump)
    return session.run("holdfast load", store, file)


def _copy_by_compaction(session: Session, path: str) -> Result:
    return session.run("holdfast compact", session.node.directory, to=path)


def _copy_by_dump(session: Session, path: str) -> Result:
    dump = session.run("holdfast dump", session.node.directory)
    return _load(session, dump.output, path) if dump.is_ok else dump


def _copy_by_recovery(session: Session, path: str) -> Result:
    backup = session.deployment.new_name("backup")
    result = session.run("holdfast backup", to=backup)
    return session.run("holdfast recover", backup, to=path) if result.is_ok else result


# The ways to copy a running store, other than a backup, by the name of the action that then replaces the store.
COPIERS = {
    "replace the store with a compacted copy": _copy_by_compaction,
    "replace the store with a loaded dump": _copy_by_dump,
    "replace the store with a recovered backup": _copy_by_recovery,
}


def held_since(session: Session, before: dict[str, Queue]) -> dict[str, set[Write]]:
    """The writes that each region has held since `before`, which a copy from that time must therefore contain."""
    after = session.world.queues()
    return {region: {*before[region].held.values()} & {*after[region].held.values()} for region in REGIONS}


@action(Topic.RESTORES, "holdfast backup", weight=2)
def back_up(session: Session) -> None:
    world, path = session.world, session.deployment.new_name("backup")
    before = world.queues()
    if session.apply(session.command("holdfast backup", to=path)).is_ok and check_backup(session, path):
        world.backups.append(Backup(path, held_since(session, before)))


@action(Topic.MAINTENANCE, "POST /snapshot", "POST /check-digest", "POST /raise-version", setups=("replicas",))
def maintain_replicas(session: Session) -> None:
    session.change()


@action(Topic.EDITS, "start a slow reader", twists=ALONE)
def start_reader(session: Session) -> None:
    """Leaves a reader blocked in the middle of its output, while the following steps change the store."""
    finish_readers(session)
    append_to(session, [backlog(session)], 600, size=session.dice.choice([0, 2000]))
    reader = Subcommand(session.dice.choice(["holdfast records", "holdfast dump"]), session.store)
    session.outcome.note(f"{reader.name} starts")
    if output := reader.start().stdout:
        select.select([output], [], [], 60)
    session.world.readers.append(reader)


def finish_readers(session: Session) -> None:
    while session.world.readers:
        reader = session.world.readers.pop()
        result = reader.run(session.outcome)
        for region in REGIONS:
            entries = [row for row in result.rows if "sequence" in row and row.get("region") == region]
            positions = [row["position"] for row in entries if "position" in row]
            if positions != sorted(set(positions)):
                session.outcome.violate(f"{reader.name} repeats positions", region)
        if reader.name == "holdfast dump" and result.is_ok:
            load_dump(session, result.output, session.deployment.new_name("loaded"))
