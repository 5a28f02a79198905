"""Sets up a deployment, performs the steps of a history with an audit after each, and heals all faults."""

import concurrent.futures
import random
import threading
import traceback

from actions import ACTIONS
from actions.settings import shorten_backoff
from commands import Request
from deployment import SPARE, wait_for
from harness import DEPLOYMENT
from healing import heal
from history import History, Outcome, Step, Stuck, Twist
from session import Session
from world import World


def play(history: History) -> Outcome:
    outcome = Outcome()
    try:
        world = _begin(history, outcome)
        for step in history.steps:
            outcome.trace.append(str(step))
            _perform(world, step)
            world.audit()
        outcome.trace.append("heal all faults")
        heal(Session(world, Step("heal", history.seed)))
    except Stuck as stuck:
        outcome.violate(*stuck.args)
    except Exception:  # noqa: BLE001
        # An unexpected response needs the trace and the shrinking as much as a violation does.
        outcome.violate("the test cannot continue", traceback.format_exc())
    return outcome


def _begin(history: History, outcome: Outcome) -> World:
    dice = random.Random(history.seed)
    world = World(history, outcome, dice)
    deployment = world.deployment
    deployment.replace(deployment.new_disk(), is_replicated=history.setup == "replicas")
    configure = Request(deployment.nodes[0], "/configure", DEPLOYMENT)
    wait_for("the deployment cannot be created", lambda: configure.run(outcome).is_ok)
    deployment.start()
    session = Session(world, Step("begin", history.seed))
    for region in world.regions():
        shorten_backoff(session, region)
    for region, receiver in deployment.receivers.items():
        receiver.pipelines = region != SPARE and dice.random() < 0.5
    world.audit()
    return world


def _perform(world: World, step: Step) -> None:
    other = step.other
    if other is None:
        ACTIONS[step.action].perform(Session(world, step))
    elif step.twist == Twist.BETWEEN:
        ACTIONS[step.action].perform(Session(world, step, before_change=lambda: _perform(world, other)))
    else:
        _perform_together(world, [step, Step(other.action, other.seed, Twist.BESIDE)])


def _perform_together(world: World, steps: list[Step]) -> None:
    """Lets each step prepare its change in turn, and then starts all changes at once."""
    start = threading.Event()

    def perform(step: Step, prepared: threading.Event) -> None:
        def meet() -> None:
            prepared.set()
            start.wait()

        try:
            ACTIONS[step.action].perform(Session(world, step, before_change=meet))
        finally:
            prepared.set()

    with concurrent.futures.ThreadPoolExecutor(len(steps)) as pool:
        jobs = []
        for step in steps:
            jobs.append(pool.submit(perform, step, prepared := threading.Event()))
            prepared.wait()
        start.set()
        for job in jobs:
            job.result()
