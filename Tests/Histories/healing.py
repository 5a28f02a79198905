"""The end of every history: once the faults are healed, the deployment must accept writes and deliver everything."""

from actions.copies import check_backup, finish_readers
from actions.write_ahead import rebuild_databases
from actions.writes import append_to
from commands import Subcommand
from deployment import REGIONS, holds_within, wait_for
from receiver import Mode
from session import Session


def heal(session: Session) -> None:
    world = session.world
    world.readers.append(Subcommand("holdfast dump", session.store))
    finish_readers(session)
    wait_for("no backup succeeds", lambda: _back_up(session))
    for region in REGIONS:
        session.set_receiver(region, Mode.UP)
    session.run("POST /limits", body={"entries": None, "bytes": None})
    for region in world.regions():
        session.run("POST /limits", region=region, body={"entries": None, "bytes": None, "ageMs": None})
    wait_for("the queues do not drain", lambda: _is_drained(session), world.regions)
    wait_for("appends keep failing", lambda: _is_drained(session) and append_to(session, session.secondaries(), 1))
    wait_for("the queues do not drain", lambda: _is_drained(session), world.regions)
    world.audit()
    _check_losses(session)
    if world.has_log:
        contents = {region: session.deployment.receivers[region].database.writes for region in world.regions()}
        if len(set(map(tuple, contents.values()))) > 1:
            session.outcome.violate("the databases differ", contents)
    if session.deployment.is_replicated:
        _compare_replicas(session)


def _check_losses(session: Session) -> None:
    world = session.world

    def are_reported() -> bool:
        return not world.marks.unreported(world.contents(), world.marked_regions())

    if not are_reported():
        # The primary gets no batches, so only a probe can ask it. Probes have been a quarter of an hour apart so far.
        session.run("POST /configure", body={"automaticFailover": False, "suspectAfterMs": 2000})
        holds_within(60, are_reported)
    world.marks.check_end(world.contents(), world.marked_regions())


def _back_up(session: Session) -> bool:
    path = session.deployment.new_name("backup")
    return session.run("holdfast backup", session.node.directory, to=path).is_ok and check_backup(session, path)


def _is_drained(session: Session) -> bool:
    rebuild_databases(session)
    regions = session.world.regions()
    for region, row in regions.items():
        if row["isPaused"]:
            session.run("POST /resume", region=region)
    return not any(row["entries"] for row in regions.values())


def _compare_replicas(session: Session) -> None:
    expected = session.run("POST /check-digest").fields
    for node in session.deployment.nodes:
        found = session.deployment.get(f"/digest?index={expected['index']}", node)
        if expected["digest"] not in found:
            session.outcome.violate("the replicas differ", f"{found} instead of {expected}")
