"""Changes of the primary, and leases."""

import concurrent.futures
import contextlib
import threading
import time
from collections.abc import Iterator

from commands import Row
from deployment import holds_within
from receiver import Mode
from session import Session

from actions.registry import ALONE, Topic, action

LEASE_MS = 300


def request_lease(session: Session, region: str, drained: int | None = None) -> Row:
    sent_at = time.monotonic()
    lease = session.run("POST /lead", region=region, process=1, drained=drained).fields
    # While leases are off, the grants are longer, and a change of primary does not wait for them.
    if 0 < lease.get("validMs", 0) <= LEASE_MS:
        session.world.oracle.check_lease(region, time.monotonic(), sent_at + lease["validMs"] / 1000)
    return lease


@contextlib.contextmanager
def _changing_primary(session: Session) -> Iterator[str]:
    """Yields the primary, which keeps renewing its lease meanwhile. Afterwards, its successor asks for one."""
    primary, done = session.world.state()["actingPrimary"], threading.Event()

    def renew(lease: Row) -> None:
        while not done.wait(0.1):
            lease = request_lease(session, primary, lease["closing"] if lease.get("asksDrained") else None)

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        keeper = pool.submit(renew, request_lease(session, primary))
        try:
            yield primary
        finally:
            done.set()
        keeper.result()
    request_lease(session, session.world.state()["actingPrimary"])


def eligible_successor(session: Session) -> str:
    """Chooses a secondary, and makes it eligible."""
    region = session.dice.choice(session.secondaries())
    session.run("POST /heartbeat", region=region)
    if session.world.regions()[region]["role"] == "demotedPrimary":
        session.run("POST /readmit", region=region, force=True)
    return region


@action(Topic.FAILOVER, "holdfast region fail", "POST /fail", weight=2)
def fail(session: Session) -> None:
    successor = session.dice.choice([eligible_successor(session), None])
    with _changing_primary(session) as primary:
        session.change(region=primary, to=successor)


@action(Topic.FAILOVER, "holdfast region switchover", "POST /switchover", weight=1.5)
def switch_over(session: Session) -> None:
    region = eligible_successor(session)
    if session.dice.random() < 0.8:
        session.set_receiver(region, Mode.UP)
        session.run("POST /resume", region=region)
    with _changing_primary(session):
        session.change(region=region, **{"withinMs": 500} if session.is_route else {"within": "500ms"})


@action(Topic.FAILOVER, "holdfast region failover", twists=ALONE)
def fail_automatically(session: Session) -> None:
    successor, primary = eligible_successor(session), session.world.state()["actingPrimary"]
    request_lease(session, primary)
    session.set_receiver(primary, Mode.DOWN)
    session.change(automatic="on", suspectAfter="400ms")
    holds_within(2, lambda: request_lease(session, successor).get("actingPrimary") != primary)
    session.run("POST /configure", body={"automaticFailover": False, "suspectAfterMs": 3_600_000})


@action(Topic.FAILOVER, "holdfast region readmit", "POST /readmit")
def readmit(session: Session) -> None:
    region = session.region(lambda row: row["role"] == "demotedPrimary")
    session.run("POST /heartbeat", region=region)
    session.change(region=region, force=session.dice.random() < 0.5)


@action(Topic.FAILOVER, "holdfast region heartbeat", "POST /heartbeat", weight=0.5)
def heartbeat(session: Session) -> None:
    session.change(region=session.region(lambda row: row["state"] != "healthy"))


@action(Topic.FAILOVER, "holdfast region lease", weight=2)
def set_lease(session: Session) -> None:
    session.change(session.store, f"{LEASE_MS}ms" if session.dice.random() < 0.8 else "none")


@action(Topic.FAILOVER, "POST /lead", weight=0.5)
def request_leases(session: Session) -> None:
    session.meet()
    for region in session.world.regions():
        request_lease(session, region)
