"""Moves between regions, and between the deployment and a spare store."""

import json
import math
import os
import pathlib

from commands import Result, Subcommand
from deployment import SPARE
from history import Twist
from oracle import Requeue
from session import Session
from world import Move

from actions.edits import backlog_to_edit
from actions.faults import let_drain
from actions.letters import warns_of_order
from actions.registry import ALONE, PLANNED, Topic, action
from actions.writes import new_writes


def _create_spare(session: Session) -> None:
    if not os.path.exists(SPARE):
        session.run("holdfast init", SPARE, local="us", regions=f"us,{SPARE}")


@action(Topic.MOVES, "holdfast init", twists=ALONE)
def fill_spare(session: Session) -> None:
    """A second application writes to the spare store. It may call itself by the same name as the first."""
    _create_spare(session)
    writes = new_writes(session, 6)
    rows = [write.encode() for write in writes]
    if session.world.appends and session.dice.random() < 0.5:
        for row, twin in zip(rows, session.world.appends[-1][1], strict=False):
            row["sequence"] = twin.number
    file = pathlib.Path(session.deployment.new_name("input"))
    file.write_text(json.dumps(rows))
    session.outcome.note(f"new writes: {writes}, with the sequence numbers {[row['sequence'] for row in rows]}")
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
    options = {"region": source, "toRegion": target, "toStore": SPARE in (source, target) and session.store_of(target)}
    options["wait"] = "1s"
    proposal = session.run(session.action, session.store_of(source), **options)
    # The operator answers each refusal with one of the flags that it offers.
    flags: list[str] = []
    while proposal.is_refused and len(flags) < 2:
        offered = [
            flag for flag in ["--as-new", "--skip-accepted", "--force", "--drop-replaced"] if proposal.says(flag)
        ]
        if not (offered := [flag for flag in offered if flag not in flags]):
            return
        flags.append(dice.choice(offered))
        proposal = session.run(session.action, session.store_of(source), *flags, **options)
    if plan := proposal.plan:
        result = _apply(session, Move(Subcommand(plan["next"]), source, target, bool(plan.get("orderWarning"))))
        session.check_plan(plan["entries"], result.fields.get("moved", 0))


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
    if result.is_refused and result.says("Nothing was moved"):
        return result
    notices = session.notices(move.source)
    has_warned = move.has_warned or "--force" in words or warns_of_order(result)
    notices.requeues.append(Requeue("holdfast move", move.target, has_warned))
    for flag, field in ("--skip-accepted", "duplicates"), ("--drop-replaced", "dropped"):
        if flag in words:
            notices.removed_count += result.count(field) if result.is_ok and result.is_certain else math.inf
    if not result.is_ok:
        session.world.failed_moves.append(move)
    return result
