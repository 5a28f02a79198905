"""Write-ahead replication. While it is on, all appends of a history go to the log."""

import math
import re

from commands import Subcommand
from deployment import REGIONS, holds_within
from history import Twist
from inventory import offers
from receiver import Mode
from session import Session

from actions.faults import let_drain
from actions.registry import ALONE, PLANNED, Topic, action
from actions.writes import append_to, overflow


def _start_log(session: Session) -> bool:
    """Lets the queues drain, and tries to start the log, unless it is running. Returns whether it is running now."""
    world = session.world
    if not world.has_log:
        if session.dice.random() < 0.15:
            overflow(session)
        let_drain(session, REGIONS)
        world.audit()
        result = session.run("POST /link", body="wal-start {}")
        world.has_log = result.is_ok
        if advice := re.search(r"clear-resync STORE --region (\w+)", result.output):
            session.notices(advice[1]).clears_mark = True
            session.run("POST /clear-resync", region=advice[1])
    return world.has_log


@action(Topic.WRITE_AHEAD, "POST /link", twists=ALONE, weight=4)
def write_to_log(session: Session) -> None:
    if _start_log(session):
        holds_within(1.5, lambda: append_to(session, [], 3))


@action(Topic.WRITE_AHEAD, "holdfast replication reset", twists=PLANNED - {Twist.BESIDE})
def reset(session: Session) -> None:
    if _start_log(session) and (plan := session.run(session.action).plan):
        planned, session.world.marks.may_diverge = session.world.queues(), True
        if not session.apply(Subcommand(plan["next"])).is_refused:
            for region in REGIONS:
                session.notices(region).removed.update(planned[region].entries.values())


@action(Topic.WRITE_AHEAD, "holdfast replication skip", twists=PLANNED - {Twist.BESIDE})
def skip(session: Session) -> None:
    if not _start_log(session):
        return
    region, session.world.marks.may_diverge = session.region(), True
    session.set_receiver(region, Mode.DOWN)
    if session.run("holdfast replication reset", yes=True).is_ok:
        for each in REGIONS:
            session.notices(each).removed_count = math.inf
    if plan := session.run(session.action, region=region).plan:
        session.apply(Subcommand(plan["next"]))


@action(Topic.WRITE_AHEAD, "holdfast replication stop", twists=PLANNED - {Twist.BESIDE}, weight=1.5)
def stop_log(session: Session) -> None:
    if session.world.has_log and offers("replication", "stop"):
        if session.dice.random() < 0.8:
            let_drain(session, REGIONS)
        if plan := session.run(session.action).plan:
            session.apply(Subcommand(plan["next"]))
            session.world.detect_log()


@action(Topic.WRITE_AHEAD, "holdfast replication verify", twists=ALONE, weight=0.5)
def request_comparison(session: Session) -> None:
    """These databases have no rows to compare, so the request stays in the store, through backups and restores."""
    if session.world.has_log and offers("replication", "verify"):
        session.run(session.action, within="0s")


@action(Topic.WRITE_AHEAD, "rebuild the marked databases", twists=ALONE)
def rebuild_databases(session: Session) -> None:
    world, receivers = session.world, session.deployment.receivers
    if not world.has_log or not (marked := world.marked_regions()):
        return
    sources = [receivers[region].database for region in world.regions() if region not in marked]
    if not sources and session.run("holdfast replication reset", yes=True).is_ok:
        for region in marked:
            session.notices(region).removed_count = math.inf
    for region in marked if sources else []:
        session.outcome.note(f"the database of {region} is rebuilt")
        with receivers[region].changed:
            receivers[region].database.copy(max(sources, key=lambda source: (source.log, len(source.writes))))
