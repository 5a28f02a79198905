"""Pauses, replay settings, limits, and the set of regions."""

import math

from commands import Row, Subcommand
from deployment import REGIONS
from history import Twist
from session import Session

from actions.registry import PLANNED, Topic, action
from actions.writes import backlog


def shorten_backoff(session: Session, region: str) -> None:
    settings = {"backoffBaseMs": 20, "backoffMaxMs": 200, "batchEntries": session.dice.choice([8, 256])}
    session.run("POST /replay", region=region, body=settings)


@action(Topic.SETTINGS, "holdfast region pause", "POST /pause")
def pause(session: Session) -> None:
    end: Row = {"forMs": 300} if session.is_route else {"for": "1s"}
    session.change(region=session.region(), reason="work", **session.dice.choice([{}, end]))


@action(Topic.BASICS, "holdfast region resume", "POST /resume", weight=0.7)
def resume(session: Session) -> None:
    session.change(region=session.region(lambda row: row["isPaused"]))


@action(Topic.SETTINGS, "holdfast region replay", "POST /replay")
def set_replay(session: Session) -> None:
    choose = session.dice.choice
    settings = {"attemptsMax": choose([1, 2]), "exhausted": choose(["halt", "park", "parkKey"]), "rate": 5000}
    session.change(region=session.region(), **{"body": settings} if session.is_route else settings)


@action(Topic.SETTINGS, "holdfast clock accept")
def accept_clock(session: Session) -> None:
    session.change(yes=True)


@action(Topic.LIMITS, "holdfast region clear-resync", "POST /clear-resync", weight=0.7)
def clear_resync(session: Session) -> None:
    marked = session.world.marked_regions()
    region = session.region(lambda row: row["region"] in marked)
    # The operator has copied the data. Without force, the store refuses if its queue would overwrite the copy.
    if not session.change(region=region, force=session.dice.random() < 0.5).is_refused:
        session.notices(region).clears_mark = True


@action(Topic.LIMITS, "holdfast region mark-resync", weight=0.3)
def mark_resync(session: Session) -> None:
    session.world.oracle.accounts[region := session.region()].expect_mark()
    session.change(region=region)


def _overflow_policy(session: Session, region: str) -> str:
    policy = session.dice.choice(["reject", "dropOldest", "dropOldest"])
    session.world.oracle.accounts[region].may_overflow |= policy == "dropOldest"
    return policy


@action(Topic.LIMITS, "POST /limits", weight=2)
def set_limits(session: Session) -> None:
    region, choose = backlog(session), session.dice.choice
    session.world.has_limits = True
    sizes: list[Row] = [{"entries": choose([10, 40, 400])}, {"bytes": 20_000}, {"entries": None, "bytes": None}]
    if session.dice.random() < 0.3:
        session.change(body=choose(sizes))
    else:
        limits = choose([*sizes, {"ageMs": choose([500, None])}, {"sharePercent": choose([10, 40])}])
        session.change(region=region, body=limits | {"overflow": _overflow_policy(session, region)})


@action(Topic.LIMITS, "holdfast region limits", twists=PLANNED, weight=3)
def set_limits_by_plan(session: Session) -> None:
    region, choose = backlog(session), session.dice.choice
    session.world.has_limits = True
    limits: list[Row] = [{"entries": 3}, {"entries": 10}, {"bytes": 1000}, {"none": True}, {"totalEntries": 30}]
    limits.append({"totalBytes": 20_000})
    plan = session.run(session.action, region=region, overflow=_overflow_policy(session, region), **choose(limits)).plan
    if not plan:
        return
    session.meet()
    # The command does not say how much it has dropped, and the counter tells only if nothing else drops entries.
    is_only_cause = session.twist != Twist.BESIDE and "ageMs" not in session.deployment.get(f"/limits?region={region}")
    before = session.world.regions().get(region)
    session.apply(Subcommand(plan["next"]))
    if before and is_only_cause:
        planned = sum(drop["entries"] for drop in plan["drops"] if drop["region"] == region)
        session.check_plan(planned, session.world.regions()[region]["dropped"] - before["dropped"])


# The set of regions does not change beside another step, because no response would tell which of the two came first.
@action(Topic.SETTINGS, "holdfast region add", "POST /configure", twists=PLANNED - {Twist.BETWEEN, Twist.BESIDE})
def add_region(session: Session) -> None:
    if absent := sorted(set(REGIONS) - set(session.world.regions())):
        region = session.dice.choice(absent)
        session.world.oracle.accounts[region].expect_mark()
        session.change(**{"body": {"add": [region]}} if session.is_route else {"region": region})
        session.world.oracle.accounts[region].restart_order()
        shorten_backoff(session, region)


@action(Topic.SETTINGS, "holdfast region remove", twists=PLANNED - {Twist.BESIDE}, weight=1.5)
def remove_region(session: Session) -> None:
    if len(session.secondaries()) < 2:
        return
    region = backlog(session)
    proposal = session.run(session.action, region=region)
    # A region without writes is removed at once.
    session.notices(region).clears_mark |= not proposal.plan
    if plan := proposal.plan:
        result = session.apply(Subcommand(plan["next"]))
        if result.is_ok:
            session.check_plan(plan["entries"] + plan["dead"], result.fields["entries"] + result.fields["dead"])
        if not result.is_refused:
            session.notices(region).removed_count = math.inf
            session.notices(region).clears_mark = True
