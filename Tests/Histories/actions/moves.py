"""Moves between regions, and between the deployment and a spare store."""

import json
import math
import os
import pathlib

from commands import Result, Subcommand
from deployment import SPARE
from history import Twist
from oracle import Requeue
from receiver import Mode
from session import Session
from world import Move

from actions.edits import backlog_to_edit
from actions.faults import let_drain
from actions.registry import ALONE, PLANNED, Topic, action
from actions.writes import append_to, new_writes

# The flag that deletes is listed twice, so that the operator prefers it.
FLAGS = ["--as-new", "--skip-accepted", "--force", "--drop-replaced", "--drop-replaced"]


def _create_spare(session: Session) -> None:
    if not os.path.exists(SPARE):
        session.run("holdfast init", SPARE, local="us", regions=f"us,{SPARE}")


@action(Topic.MOVES, "holdfast init", twists=ALONE)
def fill_spare(session: Session) -> None:
    """A second application writes to the spare store. It may call itself by the same name as the first."""
    _create_spare(session)
    writes = new_writes(session, 6)
    rows = [write.encode() for write in writes]
    if session.world.appends and writes[0].origin and session.dice.random() < 0.3:
        session.world.oracle.misdated.update(writes)
        for row, twin in zip(rows, session.world.appends[-1][1], strict=False):
            row["origin"], row["sequence"] = twin.origin, twin.number
    file = pathlib.Path(session.deployment.new_name("input"))
    file.write_text(json.dumps(rows))
    session.outcome.note(f"new writes: {writes}, with the sequence numbers {[row.get('sequence') for row in rows]}")
    result = session.run("holdfast append", SPARE, file, region=SPARE)
    account = session.world.oracle.accounts[SPARE]
    if result.is_ok:
        account.offered.update(writes)
        account.owed.update(writes)
        account.notices.removed_count += result.fields["duplicates"]


@action(Topic.MOVES, "holdfast replay", twists=frozenset({Twist.SIGNAL}))
def deliver_spare(session: Session) -> None:
    if not session.world.queue(SPARE).entries:
        fill_spare(session)
    session.change(SPARE, region=SPARE, once=True, post=session.deployment.receivers[SPARE].url)


@action(Topic.MOVES, "holdfast move", twists=PLANNED, weight=5)
def move(session: Session) -> None:
    dice = session.dice
    source = SPARE if dice.random() < 0.5 and session.world.queue(SPARE).entries else backlog_to_edit(session)
    target = dice.choice([region for region in [*session.secondaries() * 2, SPARE] if region != source])
    if target == SPARE:
        _create_spare(session)
    elif dice.random() < 0.6:
        # Both queues get writes of the same keys, in either order.
        session.set_receiver(target, Mode.DOWN)
        for region in dice.sample([source, target], 2):
            append_to(session, [region] if region != SPARE else [target], 3)
    if planned := _plan(session, source, target):
        result = _apply(session, planned[0])
        session.check_plan(planned[1], result.fields.get("moved", 0))


@action(Topic.MOVES, "move into a short queue", twists=ALONE, weight=2)
def move_into_short_queue(session: Session) -> None:
    """The move stops at the limit. The operator lifts the limit, and repeats the command."""
    source, world = backlog_to_edit(session), session.world
    targets = [region for region in session.secondaries() if region != source]
    # Other limits could stop the move too, or drop entries from its source.
    if world.has_limits or not targets:
        return
    target = session.dice.choice(targets)
    for region in source, target:
        session.set_receiver(region, Mode.DOWN)
    append_to(session, [target], 1)
    before = _counters(session, source, target)
    limit = {"entries": world.regions()[target]["entries"] + 2, "overflow": "reject"}
    session.run("POST /limits", region=target, body=limit)
    planned = _plan(session, source, target, wait="0s")
    is_stopped = planned and _apply(session, planned[0]).says("same command again")
    session.run("POST /limits", region=target, body={"entries": None})
    if planned and is_stopped:
        result = _apply(session, planned[0])
        session.outcome.checked["progress"] += 1
        if result.says("Nothing was (moved|changed)"):
            if _counters(session, source, target) == before:
                session.outcome.violate("an interrupted move cannot be repeated", result.errors)
            session.outcome.excused["progress"] += 1


def _counters(session: Session, *regions: str) -> list[tuple[int, int]]:
    """These change if a response from before the outage arrives late."""
    rows = session.world.regions()
    return [(rows[region]["acknowledged"], rows[region]["dead"]) for region in regions]


def _plan(session: Session, source: str, target: str, wait: str = "1s") -> tuple[Move, int] | None:
    """Returns a move and its number of entries. The operator answers each refusal with a flag that it mentions."""
    options = {"region": source, "toRegion": target, "toStore": SPARE in (source, target) and session.store_of(target)}
    flags: list[str] = []
    while (proposal := session.run("holdfast move", session.store_of(source), *flags, wait=wait, **options)).is_refused:
        offered = [flag for flag in FLAGS if proposal.says(flag) and flag not in flags]
        if not offered or len(flags) == 2:
            return None
        flags.append(session.dice.choice(offered))
    if not (plan := proposal.plan):
        return None
    return Move(Subcommand(plan["next"]), source, target, bool(plan.get("orderWarning"))), plan["entries"]


@action(Topic.MOVES, "repeat a failed move", weight=1.5, twists=ALONE)
def repeat_move(session: Session) -> None:
    """The operator comes back later, perhaps after the target has received its queue."""
    if session.world.failed_moves:
        failed = session.world.failed_moves.pop()
        if failed.target != SPARE and session.dice.random() < 0.5:
            let_drain(session, [failed.target])
        _apply(session, failed)


def _apply(session: Session, move: Move) -> Result:
    result, words = session.apply(move.command), move.command.words
    if _may_have_lost_writes(session, move.source):
        session.world.oracle.accounts[move.target].expect_mark()
    if result.is_refused and result.says("Nothing was moved"):
        return result
    notices, has_finished = session.notices(move.source), result.is_certain and "moved" in result.fields
    notices.may_mark = True
    has_warned = move.has_warned or result.warns_of_order
    notices.requeues.append(Requeue("holdfast move", move.target, has_warned, is_forced="--force" in words))
    if "--skip-accepted" in words:
        notices.removed_count += result.count("duplicates") if has_finished else math.inf
    if "--drop-replaced" in words:
        notices.replaced_count += result.count("dropped") if has_finished else math.inf
    if has_finished:
        _check_marks(session, move, has_moved=result.count("moved") > 0)
    else:
        session.world.failed_moves.append(move)
    session.world.oracle.accounts[move.source].was_moved_from = True
    return result


def _may_have_lost_writes(session: Session, region: str) -> bool:
    account = session.world.oracle.accounts[region]
    return account.has_had_loss or account.may_overflow or session.deployment.receivers[region].has_reported_loss


def _check_marks(session: Session, move: Move, has_moved: bool) -> None:
    is_cleared = session.notices(move.source).clears_mark or session.notices(move.target).clears_mark
    if is_cleared or session.twist == Twist.BESIDE:
        return
    source = session.world.oracle.accounts[move.source]
    if has_moved and _lacks_mark(session, move.source):
        session.outcome.violate("a move leaves its source unmarked", move.source)
    if source.is_marked and not source.was_moved_from and _lacks_mark(session, move.target):
        session.outcome.violate("a move drops the resync mark", move.target)


def _lacks_mark(session: Session, region: str) -> bool:
    session.outcome.checked["resync mark"] += 1
    rows = session.run("holdfast queues", SPARE if region == SPARE else session.node.url).rows
    return any(row["region"] == region and not row["needsResync"] for row in rows)
