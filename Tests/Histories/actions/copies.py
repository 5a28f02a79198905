"""Backups, snapshots and readers, which run while the store changes."""

import pathlib
import select

from commands import Subcommand
from deployment import REGIONS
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
    file = pathlib.Path(session.deployment.new_name("dump"))
    file.write_text(dump)
    result = session.run("holdfast load", store, file)
    if not result.is_ok:
        session.outcome.violate("a dump does not load", result.errors)
    return result.is_ok and check_backup(session, store)


@action(Topic.RESTORES, "holdfast backup", weight=2)
def back_up(session: Session) -> None:
    world, path = session.world, session.deployment.new_name("backup")
    before = world.queues()
    if session.apply(session.command("holdfast backup", to=path)).is_ok and check_backup(session, path):
        after = world.queues()
        writes = {region: {*before[region].held.values()} & {*after[region].held.values()} for region in REGIONS}
        world.backups.append(Backup(path, writes))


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
