"""Dead letters."""

import functools
import math
import re

from commands import Result, Row, Subcommand
from deployment import holds_within
from entries import KEYS, Queue, Write
from oracle import Requeue
from receiver import Mode
from session import Session

from actions.edits import select
from actions.registry import ALONE, PLANNED, Topic, action
from actions.writes import append_to, backlog


def _region_with_letters(session: Session) -> str:
    region = session.region(lambda row: row["dead"])
    if not session.world.regions()[region]["dead"]:
        region = backlog(session)
        if positions := list(session.world.queue(region).entries):
            session.run("POST /remove", region=region, position=session.dice.choices(positions, k=5), park=True)
    return region


def _replaced_count(result: Result) -> float:
    """How many letters a retry has dropped. If it fails halfway, only its message tells."""
    if not result.is_certain:
        return math.inf
    partial = re.search(r"dropped before this error: (\d+)", result.output + result.errors)
    return int(partial[1]) if partial else result.count("dropped")


def _matches(filters: Row, queue: Queue, write: Write) -> bool:
    if "position" in filters:
        return any(queue.letters.get(position) == write for position in filters["position"])
    return bool(filters.get("key", write.key) == write.key and filters.get("kind", write.kind) == write.kind)


@action(Topic.LETTERS, "reject a key", weight=2)
def reject_key(session: Session) -> None:
    region, policy = session.region(), session.dice.choice(["halt", "park", "park", "parkKey", "parkKey"])
    before = session.world.regions()[region]["dead"]
    session.run("POST /replay", region=region, body={"attemptsMax": 1, "exhausted": policy})
    session.meet()
    session.set_receiver(region, Mode.UP, session.dice.choice(KEYS))
    session.run("POST /resume", region=region)
    append_to(session, [region], 6)
    holds_within(0.3, lambda: session.world.regions().get(region, {}).get("dead") != before)


@action(Topic.LETTERS, "holdfast dlq retry", "POST /dlq/retry", weight=1.5)
def retry(session: Session) -> None:
    region = _region_with_letters(session)
    filters = select(session, session.world.queue(region).letters)
    _retry(session, session.action, region, filters, session.dice.choice(["", "", "dropReplaced", "force"]))


@action(Topic.LETTERS, "retry letters one by one", twists=ALONE, weight=1.5)
def retry_one_by_one(session: Session) -> None:
    """The operator takes the advice of each refusal."""
    region = _region_with_letters(session)
    for position in list(session.world.queue(region).letters)[:4]:
        filters = {"position": [position]}
        if _retry(session, "holdfast dlq retry", region, filters, "").says(r"\d --drop-replaced"):
            _retry(session, "holdfast dlq retry", region, filters, "dropReplaced")


@action(Topic.LETTERS, "retry into a short queue", twists=ALONE)
def retry_into_short_queue(session: Session) -> None:
    region, world = _region_with_letters(session), session.world
    session.set_receiver(region, Mode.DOWN)
    before = world.regions()[region]
    # Other limits could leave no room at all, and `parkKey` needs room for all letters of a key.
    if world.has_limits or "parkKey" in session.deployment.get(f"/replay?region={region}"):
        return
    session.run("POST /limits", region=region, body={"entries": before["entries"] + 1, "overflow": "reject"})
    result = _retry(session, "holdfast dlq retry", region, {"all": True}, "force")
    session.run("POST /limits", region=region, body={"entries": None})
    session.outcome.checked["progress"] += 1
    if result.says("no room") and world.regions()[region]["next"] == before["next"]:
        session.outcome.violate("a retry queues nothing although a letter fits", result.errors)


def _retry(session: Session, name: str, region: str, filters: Row, flag: str) -> Result:
    queue, notices = session.world.queue(region), session.notices(region)
    result = session.apply(session.command(name, region=region, **filters, **{flag: True} if flag else {}))
    if result.is_refused and result.says("Nothing was queued"):
        return result
    if flag == "dropReplaced":
        notices.replaced_count += _replaced_count(result)
    selects = functools.partial(_matches, filters, queue)
    notices.requeues.append(Requeue(name, region, result.warns_of_order, selects, is_forced=flag == "force"))
    return result


@action(Topic.LETTERS, "holdfast dlq drop", twists=PLANNED, weight=3)
def discard_by_plan(session: Session) -> None:
    region = _region_with_letters(session)
    queue = session.world.queue(region)
    if plan := session.run(session.action, region=region, **select(session, queue.letters)).plan:
        result = session.apply(Subcommand(plan["next"]))
        session.check_plan(plan["letters"], result.fields.get("dropped", 0))
        session.notices(region).removed.update(queue.at(plan["positions"]).values())


@action(Topic.LETTERS, "POST /dlq/drop")
def discard(session: Session) -> None:
    region = _region_with_letters(session)
    result = session.change(region=region, **select(session, session.world.queue(region).letters))
    session.notices(region).removed_count += result.fields.get("dropped", 0) if result.is_certain else math.inf
