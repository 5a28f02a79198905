"""The application's appends."""

import json
import pathlib
from collections.abc import Callable

from commands import Command, Result
from entries import KEYS, Write
from history import Twist
from receiver import Mode
from session import Session

from actions.registry import ALONE, Topic, action

LARGE_BYTES = 100_000


def new_writes(session: Session, count: int, size: int = 0) -> list[Write]:
    dice, numbers = session.dice, session.world.write_numbers
    kinds = ["put"] if session.world.has_log else ["put", "put", "put", "delete"]
    # Either all writes of an append have identities, or none has.
    origins = [origin for origin in session.world.origins if origin] if dice.choice(session.world.origins) else [""]
    return [
        Write(next(numbers), dice.choice(KEYS), dice.choice(kinds), size or dice.randint(8, 90), dice.choice(origins))
        for _ in range(count)
    ]


def append_to(
    session: Session, regions: list[str], count: int, size: int = 0, run: Callable[[Command], Result] | None = None
) -> bool:
    """Appends new writes as the primary would, and returns whether they were acknowledged."""
    world = session.world
    with world.writer:
        state, writes = world.state(), new_writes(session, count, size)
        primary = state["actingPrimary"]
        if world.has_log:
            regions = list(world.regions())
            message = session.deployment.receivers[primary].database.append_message(primary, writes)
            command = session.command("POST /link", body=message)
        elif regions := [region for region in regions if region != primary]:
            command = _append_command(session, regions, writes, state["epoch"])
        else:
            return False
        session.outcome.note(f"new writes: {writes if count <= 12 else f'{writes[0]} to {writes[-1]}'}")
        result = run(command) if run else command.run(session.outcome)
        if not result.is_refused and not world.has_log and writes[0].origin:
            world.appends.append((regions, writes))
        for region in regions:
            account = world.oracle.accounts[region]
            if not result.is_refused:
                account.offered.update(writes)
            if result.is_ok:
                account.owed.update(writes)
            elif not result.is_certain:
                world.oracle.misdated.update(writes)
        return result.is_ok


def _append_command(session: Session, regions: list[str], writes: list[Write], epoch: int) -> Command:
    lines = "\n".join(json.dumps(write.encode()) for write in writes)
    if session.action == "holdfast append":
        file = pathlib.Path(session.deployment.new_name("input"))
        file.write_text(lines)
        return session.command(session.action, session.store, file, region=regions, batch=len(writes), ifEpoch=epoch)
    if session.action == "POST /control":
        header = json.dumps({"regions": regions, "epoch": epoch})
        return session.command(session.action, body=f"append {header}\n{lines}")
    return session.command("POST /append", region=regions, epoch=epoch, body=lines)


def backlog(session: Session) -> str:
    """Returns a region with queued entries. If there is none, an outage creates one."""
    region = session.region(lambda row: row["entries"])
    # Small entries fit into the free pages of the data file, and would rarely notice a full disk.
    is_large = session.twist == Twist.FULL and session.dice.random() < 0.3
    if is_large or session.world.regions()[region]["entries"] < 4:
        session.set_receiver(region, session.dice.choice([Mode.DOWN, Mode.SLOW]))
        append_to(session, [region], 12, LARGE_BYTES if is_large else 0)
    return region


@action(Topic.LIMITS, "overflow a queue", twists=ALONE)
@action(Topic.MOVES, "overflow a queue before a move", twists=ALONE, weight=0.5)
def overflow(session: Session) -> None:
    """Leaves a region marked as needing a resync."""
    region = backlog(session)
    session.world.oracle.accounts[region].may_overflow = True
    session.run("POST /limits", region=region, body={"entries": 4, "overflow": "dropOldest"})
    append_to(session, [region], 3)
    session.run("POST /limits", region=region, body={"entries": None, "overflow": "reject"})


@action(Topic.BASICS, "POST /append", weight=4)
@action(Topic.BASICS, "holdfast append", "POST /control")
def append(session: Session) -> None:
    regions = sorted({session.region(), session.dice.choice(session.secondaries())})
    session.meet()
    append_to(session, regions, session.dice.choice([1, 1, 3, 3, 6, 12, 12, 12, 300]), run=session.apply)


@action(Topic.BASICS, "append large values", weight=0.3)
def append_large_values(session: Session) -> None:
    """They compress well, so they take far more space in some forms than in others."""
    region = session.region()
    session.meet()
    append_to(session, [region], 12, LARGE_BYTES, run=session.apply)


@action(Topic.BASICS, "repeat an append")
def repeat_append(session: Session) -> None:
    if not session.world.appends:
        return
    regions, writes = session.dice.choice(session.world.appends[-4:])
    state = session.world.state()
    if state["actingPrimary"] in regions:
        return
    result = session.apply(_append_command(session, regions, writes, state["epoch"]))
    duplicates = {row["region"]: row["duplicates"] for row in result.rows if result.is_ok}
    for region in [] if result.is_refused else regions:
        # A restored store, or a region that was added again, accepts writes for the second time.
        accepted = {write for index, write in enumerate(writes) if index not in duplicates.get(region, [])}
        account = session.world.oracle.accounts[region]
        account.notices.resent |= accepted
        session.world.oracle.misdated |= accepted
        if result.is_ok:
            account.owed |= accepted


@action(Topic.FAILOVER, "append as a former primary")
def append_with_stale_epoch(session: Session) -> None:
    epoch = session.world.state()["epoch"] - 1
    if epoch and session.apply(_append_command(session, [session.region()], new_writes(session, 1), epoch)).is_ok:
        session.outcome.violate("a stale epoch is accepted", epoch)
