"""A consumer that pulls batches, and is sometimes slow to acknowledge them."""

import math

from commands import parse_rows
from entries import identity_of
from inventory import offers
from receiver import Mode
from session import Session

from actions.registry import ALONE, Topic, action
from actions.settings import shorten_backoff
from actions.writes import append_to, backlog


@action(Topic.CONSUMERS, "pull a batch", twists=ALONE, weight=3)
def pull(session: Session) -> None:
    if session.world.has_log:
        return
    region = backlog(session)
    # The node's own deliveries would overtake the consumer.
    session.set_receiver(region, Mode.DOWN)
    epoch = session.world.state()["epoch"]
    rows = parse_rows(session.deployment.get(f"/batches?region={region}&max=5", session.node))
    for row in rows:
        session.deployment.receivers[region].apply(row)
    if rows:
        identity = identity_of(rows[-1]) if offers("ack", "--identity") else None
        options = {"region": region, "through": rows[-1]["position"], "epoch": epoch, "identity": identity}
        session.world.late_acknowledgements.append(options)
        if session.dice.random() < 0.3:
            acknowledge(session)


@action(Topic.CONSUMERS, "acknowledge a pulled batch", twists=ALONE, weight=1.5)
def acknowledge(session: Session) -> None:
    """The oracle gets no notice, because an acknowledgement may remove only writes that have arrived."""
    while session.world.late_acknowledgements and not session.world.has_log:
        session.run("POST /acknowledge", **session.world.late_acknowledgements.pop(0))


@action(Topic.CONSUMERS, "discard a backlog", twists=ALONE, weight=2)
def replace_region(session: Session) -> None:
    late = session.world.late_acknowledgements
    region = late[-1]["region"] if late else backlog(session)
    if session.world.has_log or not session.run("holdfast region remove", region=region, yes=True).is_ok:
        return
    session.notices(region).removed_count, session.notices(region).clears_mark = math.inf, True
    session.world.audit()
    session.world.oracle.accounts[region].expect_mark()
    session.run("holdfast region add", region=region)
    session.world.oracle.accounts[region].restart_order()
    shorten_backoff(session, region)
    append_to(session, [region], 12)
    if session.dice.random() < 0.5:
        acknowledge(session)
