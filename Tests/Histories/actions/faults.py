"""Faults of receivers and nodes."""

import shutil
import signal

from deployment import holds_within
from history import Twist
from receiver import Mode
from session import Session

from actions.registry import ALONE, Topic, action


def let_drain(session: Session, regions: list[str]) -> None:
    """Ends the outages and pauses of some regions, and gives them a moment to receive their queues."""
    world = session.world
    for region, row in world.regions().items():
        if region in regions:
            session.set_receiver(region, Mode.UP)
            if row["isPaused"]:
                session.run("POST /resume", region=region)
    holds_within(1, lambda: not any(row["entries"] for region, row in world.regions().items() if region in regions))


@action(Topic.BASICS, "change a receiver", twists=frozenset({Twist.BESIDE}), weight=3)
def change_receiver(session: Session) -> None:
    region, mode = session.region(lambda row: row["entries"]), session.dice.choice([Mode.UP, *Mode])
    session.meet()
    session.set_receiver(region, mode)
    if mode == Mode.UP:
        holds_within(0.3, lambda: not session.world.regions()[region]["entries"])


@action(Topic.BASICS, "holdfast-node run", twists=ALONE, weight=0.7)
def restart(session: Session) -> None:
    session.deployment.stop(session.any_signal(), session.dice.choice([session.node, session.node, None]))
    session.deployment.start()


@action(Topic.MAINTENANCE, "wipe a replica", twists=ALONE, setups=("replicas",))
def wipe_replica(session: Session) -> None:
    if session.deployment.is_replicated:
        session.deployment.stop(signal.SIGKILL, session.node)
        # The directory itself cannot be removed if it is a mount point.
        shutil.rmtree(session.node.directory, ignore_errors=True)
        session.deployment.start()
