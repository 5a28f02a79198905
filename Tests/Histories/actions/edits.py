"""Commands that take entries out of a queue."""

import collections
import json
import math
import pathlib
import time

from commands import Result, Row, Subcommand
from entries import Queue, Write
from history import Twist
from inventory import offers
from oracle import Deletion, Requeue
from session import Session

from actions.registry import PLANNED, Topic, action
from actions.writes import backlog


def select(session: Session, entries: dict[int, Write]) -> Row:
    """Random filters that match some of the entries."""
    if not entries or session.dice.random() < 0.3:
        return {"all": True}
    first, last = sorted(session.dice.choices(list(entries), k=2))
    filters: list[Row] = [{"key": entries[first].key}, {"position": sorted({first, last})}]
    if not session.is_route:
        filters += [{"from": first, "to": last}, {"kind": entries[first].kind}]
    return session.dice.choice(filters)


def backlog_to_edit(session: Session) -> str:
    """The manual says to pause the replay before an edit, and half of the operators do."""
    region = backlog(session)
    if session.dice.random() < 0.5:
        session.run("POST /pause", region=region, reason="edit")
    return region


def _check_frees_space(session: Session, result: Result) -> None:
    """A replica whose disk is completely full applies nothing, but a local store keeps a reserve for this."""
    if (
        session.twist == Twist.FULL
        and not session.deployment.is_replicated
        and result.says(r"\b(full|space)\b")
        and not result.is_ok
    ):
        session.outcome.violate(f"{session.action} cannot free space on a full disk", result.errors or result.output)


def _note_deletion(session: Session, region: str, queue: Queue, chosen: dict[int, Write], result: Result) -> None:
    notices, now = session.notices(region), time.monotonic()
    if result.is_refused and result.says("Nothing was changed") and not result.says("Before that"):
        return
    notices.removed.update(chosen.values())
    if not result.is_ok or result.count("dropped", "removed") != len(chosen):
        return
    if left := chosen.keys() & session.world.queue(region).held.keys():
        session.outcome.violate(f"{session.action} leaves entries that it reported as deleted", sorted(left))
    may_arrive_through = result.fields.get("mayArriveThrough", math.inf if result.fields.get("warning") else 0)
    # After `move --as-new`, a queue can hold a write twice.
    copies = collections.Counter(queue.held.values())
    for position, write in chosen.items():
        if copies[write] == 1:
            notices.deleted[write] = Deletion(now, session.action, has_warned=position <= may_arrive_through)


@action(Topic.EDITS, "holdfast drop", twists=PLANNED, weight=5)
@action(Topic.LETTERS, "holdfast park", twists=PLANNED, weight=3)
def drop_or_park(session: Session) -> None:
    region = backlog_to_edit(session)
    queue = session.world.queue(region)
    if plan := session.run(session.action, region=region, **select(session, queue.entries)).plan:
        result = session.apply(Subcommand(plan["next"]))
        session.check_plan(plan["entries"], result.count("dropped", "parked"))
        if session.action == "holdfast drop":
            _note_deletion(session, region, queue, queue.at(plan["positions"]), result)
            if plan["entries"] == len(queue.entries):
                _check_frees_space(session, result)


@action(Topic.EDITS, "POST /remove", weight=2)
def remove(session: Session) -> None:
    region, parks = backlog_to_edit(session), session.dice.random() < 0.3
    queue = session.world.queue(region)
    if queue.entries:
        positions = session.dice.choices(list(queue.entries), k=3)
        result = session.change(region=region, position=positions, park=parks)
        if not parks and not result.is_refused:
            _note_deletion(session, region, queue, {n: queue.entries[n] for n in positions}, result)


def _note_taken(session: Session, region: str, writes: set[Write]) -> None:
    """Notes the writes that a consumer has taken from a queue, and that the region's receiver may therefore lack."""
    session.notices(region).removed |= writes
    if session.world.has_log:
        session.world.oracle.accounts[region].skipped |= writes


@action(Topic.EDITS, "holdfast ack", "POST /acknowledge")
def acknowledge(session: Session) -> None:
    region = backlog(session)
    if entries := session.world.queue(region).entries:
        through = session.dice.choice(list(entries))
        result = session.change(region=region, through=through)
        _check_frees_space(session, result)
        if not result.is_refused:
            _note_taken(session, region, {write for position, write in entries.items() if position <= through})


@action(Topic.EDITS, "holdfast drain", "POST /drain")
def drain(session: Session, name: str = "") -> None:
    region, count = backlog(session), session.dice.choice([1, 5, 100])
    name = name or session.action
    limit = {"max" if name.startswith("POST") else "limit": count}
    result = session.apply(session.command(name, session.node.directory, region=region, **limit))
    rows = result.fields.get("entries", []) if session.is_route else result.rows
    _note_taken(session, region, {Write.decode(row) for row in rows})
    if session.is_route and not result.is_certain:
        session.notices(region).removed_count += count
    if rows and result.is_certain:
        session.world.exports.append((region, rows))


@action(Topic.EDITS, "append drained entries as new", weight=1.5)
def append_as_new(session: Session) -> None:
    if not session.world.exports:
        drain(session, "holdfast drain")
        return
    region, rows = session.world.exports.pop()
    file, is_forced = pathlib.Path(session.deployment.new_name("export")), session.dice.random() < 0.2
    file.write_text("\n".join(map(json.dumps, rows)))
    force = is_forced and offers("append", "--force")
    command = session.command("holdfast append", session.store, file, region=region, asNew=True, force=force)
    if (result := session.apply(command)).is_refused:
        return
    writes, account = {Write.decode(row) for row in rows}, session.world.oracle.accounts[region]
    account.notices.resent |= writes
    account.owed |= writes if result.is_ok else set()
    requeue = Requeue("append --as-new", region, result.warns_of_order, writes.__contains__, is_forced)
    account.notices.requeues.append(requeue)
