"""Dead letters."""

import math
import re

from commands import Result, Row, Subcommand
from deployment import holds_within
from entries import KEYS, Queue, Write
from oracle import Requeue
from receiver import Mode
from session import Session

from actions.edits import select
from actions.registry import PLANNED, Topic, action
from actions.writes import append_to, backlog


def warns_of_order(result: Result) -> bool:
    """Whether the user must expect old values. A command that was interrupted had no chance to say so."""
    return result.says(r"orderWarning|old(er)? value|overwrit") or not result.is_certain


def _region_with_letters(session: Session) -> str:
    region = session.region(lambda row: row["dead"])
    if not session.world.regions()[region]["dead"]:
        region = backlog(session)
        if positions := list(session.world.queue(region).entries):
            session.run("POST /remove", region=region, position=session.dice.choices(positions, k=3), park=True)
    return region


def _replaced_count(result: Result) -> float:
    """How many letters a retry has dropped. If it fails halfway, only its message tells."""
    if not result.is_certain:
        return math.inf
    partial = re.search(r"dropped before this error: (\d+)", result.output + result.errors)
    return int(partial[1]) if partial else result.count("dropped")


def _matches(filters: Row, queue: Queue, write: Write) -> bool:
    if "position" in filters:
        return any(queue.letters[position] == write for position in filters["position"])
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
    queue = session.world.queue(region)
    filters, choice = select(session, queue.letters), session.dice.choice(["", "", "dropReplaced", "force"])
    result = session.change(region=region, force=choice == "force", dropReplaced=choice == "dropReplaced", **filters)
    if result.is_refused and result.says("Nothing was queued"):
        return
    notices = session.notices(region)
    if choice == "dropReplaced":
        notices.removed_count += _replaced_count(result)
    has_warned = choice == "force" or warns_of_order(result)
    notices.requeues.append(Requeue(session.action, region, has_warned, lambda write: _matches(filters, queue, write)))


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
