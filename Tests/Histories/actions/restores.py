"""Steps that stop the deployment, and continue on a restored, migrated or rewritten store."""

import math
import os
import shutil
import signal

from deployment import REGIONS, SPARE
from history import Twist
from inventory import offers
from session import Session
from world import Backup, Copy

from actions.copies import COPIERS, back_up, finish_readers, held_since, load_dump
from actions.failover import request_lease
from actions.registry import ALONE, Topic, action
from actions.writes import append_to, backlog

INTERRUPTIBLE = frozenset({Twist.SIGNAL})


def _stop(session: Session, by: signal.Signals | None = None) -> None:
    finish_readers(session)
    session.world.audit()
    session.deployment.stop(by or session.any_signal())


def _continue_on(session: Session, store: str | None, is_replicated: bool = False) -> None:
    """Starts the deployment on a new store, or on the old one if the command has failed."""
    if store:
        session.deployment.replace(store, is_replicated)
        session.node = session.deployment.nodes[0]
        session.world.failed_moves.clear()
        session.world.oracle.lease_ends.clear()
    session.deployment.start()


def _expect_log_reset(session: Session) -> None:
    """The manual says that a write-ahead store drops its queues after `restore`, `load` and `recover`."""
    for region in REGIONS if session.world.has_log else []:
        session.notices(region).removed_count = math.inf
        session.world.is_unsettled = True


def _create_store(session: Session, source: object, epoch: int | None, is_replicated: bool, *flags: str) -> str | None:
    store = session.deployment.new_disk()
    if is_replicated:
        log = session.deployment.log_options(store)
        command = session.command("holdfast-node restore", source, *log, to=store, epoch=epoch)
    else:
        command = session.command("holdfast restore", source, *flags, to=store, epoch=epoch, yes=True)
    result = session.apply(command)
    if is_replicated and not result.is_ok and not result.is_certain:
        result = command.run(session.outcome)
    # Replicas count bytes differently, so they may refuse a store because of its limits.
    if result.is_refused and not result.says("limit"):
        session.outcome.violate("a store cannot be restored", result.errors)
    return store if result.is_ok else None


@action(Topic.RESTORES, "holdfast restore", twists=INTERRUPTIBLE, weight=1.5)
@action(Topic.RESTORES, "holdfast-node restore", twists=INTERRUPTIBLE, weight=1.5, setups=("replicas",))
def restore(session: Session) -> None:
    world = session.world
    if not world.backups:
        back_up(session)
        return
    _restore(session, session.dice.choice(world.backups), is_replicated=session.action == "holdfast-node restore")


def _restore(session: Session, backup: Backup, is_replicated: bool = False) -> None:
    world, before = session.world, session.world.state()
    _stop(session)
    if not (store := _create_store(session, backup.path, before["epoch"], is_replicated)):
        _continue_on(session, None)
        return
    for region in REGIONS:
        world.oracle.check_arrivals(region, session.deployment.receivers[region].arrivals)
        world.oracle.accounts[region].go_back()
    _expect_log_reset(session)
    _continue_on(session, store, is_replicated)
    world.detect_log()
    _expect_log_reset(session)
    if not world.has_log:
        _check_restored(session, backup, before["actingPrimary"])
        if session.dice.random() < 0.7:
            # This names the region with the newest data, if the store is waiting for that.
            session.notices(before["actingPrimary"]).clears_mark = True
            session.run("holdfast region clear-resync", store, region=before["actingPrimary"])


def _check_restored(session: Session, backup: Backup, last_primary: str) -> None:
    world = session.world
    primary, trusted = world.state()["actingPrimary"], set(world.regions()) - world.marked_regions()
    if not request_lease(session, primary).get("validMs"):
        trusted.discard(primary)
    if primary in trusted and primary != last_primary:
        session.outcome.violate("a restore gives the lease to a former primary", f"{primary}, not {last_primary}")
    for region in REGIONS:
        # A region may lack the writes since the backup only if the store says so.
        account = world.oracle.accounts[region]
        account.owed = backup.writes[region] | (account.owed if region in trusted else set())


@action(Topic.RESTORES, *COPIERS, twists=ALONE, setups=("local",))
def replace_with_copy(session: Session) -> None:
    """Copies the running store, which then accepts more writes. The operator restores the copy only if told to."""
    world, path = session.world, session.deployment.new_disk()
    before = world.queues()
    if not (result := COPIERS[session.action](session, path)).is_ok:
        return
    copy = Backup(path, held_since(session, before))
    append_to(session, [backlog(session)], 3)
    session.outcome.checked["replaced store"] += 1
    if result.fields.get("backedUpMs") or result.says("holdfast restore"):
        _restore(session, copy)
    else:
        _stop(session)
        _expect_log_reset(session)
        _continue_on(session, path)


@action(Topic.RESTORES, "roll back the node's store", twists=ALONE, weight=2)
@action(Topic.MOVES, "roll back the spare store", twists=ALONE, weight=1.5)
def roll_back(session: Session) -> None:
    """Copies a stopped store, or puts such a copy back. Nothing tells the store that this has happened."""
    world, is_spare = session.world, "spare" in session.action
    store, regions = (SPARE, [SPARE]) if is_spare else (str(session.node.directory), REGIONS)
    if not os.path.exists(store) or not is_spare and (session.deployment.is_replicated or world.has_log):
        return
    if is_spare:
        world.audit()
    else:
        _stop(session)
    if not (copies := [copy for copy in world.copies if copy.store == store]):
        path = shutil.copytree(store, session.deployment.new_name("copy"), ignore=shutil.ignore_patterns("*.sock"))
        world.copies.append(Copy(store, path, {region: set(world.oracle.accounts[region].owed) for region in regions}))
        session.deployment.start()
        return
    session.outcome.note(f"{store} is rolled back")
    for name in os.listdir(store):
        os.remove(f"{store}/{name}")
    shutil.copytree(copies[0].path, store, dirs_exist_ok=True)
    for region in regions:
        account = world.oracle.accounts[region]
        world.oracle.check_arrivals(region, session.deployment.receivers[region].arrivals)
        account.go_back()
        # The copy still has these, unless the replay has delivered or a limit has dropped them before the stop.
        account.owed = set() if account.may_overflow else set(copies[0].writes[region])
    if not is_spare:
        world.oracle.primaries.clear()
        world.oracle.lease_ends.clear()
        # Their epochs and their writes belong to the history that has been undone.
        world.backups.clear()
    session.deployment.start()


@action(Topic.RESTORES, "migrate", twists=INTERRUPTIBLE, weight=1.5, setups=("replicas",))
def migrate(session: Session) -> None:
    """Goes from a local store to replicas, or back. Neither direction may lose a write."""
    to_replicas, epoch = not session.deployment.is_replicated, session.world.state()["epoch"]
    source, exceeded = session.deployment.nodes[0].directory, _exceeded_limits(session)
    if to_replicas:
        _stop(session)
        _continue_on(session, _create_store(session, source, None, True), is_replicated=True)
    else:
        # Only after a clean shutdown are all the changes that a replica has applied in its files.
        _stop(session, signal.SIGTERM)
        flags = ["--up-to-date"] if offers("restore", "--up-to-date") else []
        _continue_on(session, _create_store(session, source, epoch, False, *flags))
    if newly_exceeded := _exceeded_limits(session) - exceeded:
        session.outcome.violate("a migration takes queues beyond their limit", newly_exceeded)


def _exceeded_limits(session: Session) -> set[str]:
    rows = session.run("holdfast region limits", session.node.url).rows if session.world.has_limits else []
    return {row["region"] or "total" for row in rows if row["storedBytes"] > (row["limitBytes"] or math.inf)}


@action(Topic.MAINTENANCE, "holdfast load", "holdfast recover", twists=ALONE, setups=("local",))
def rebuild(session: Session) -> None:
    _stop(session)
    store = session.deployment.new_disk()
    if session.action == "holdfast load":
        is_ok = load_dump(session, session.run("holdfast dump", session.node.directory).output, store)
    else:
        is_ok = session.change(session.node.directory, to=store).is_ok
    _expect_log_reset(session)
    _continue_on(session, store if is_ok else None)


@action(Topic.MAINTENANCE, "holdfast compact", twists=INTERRUPTIBLE, weight=1.5, setups=("local",))
@action(Topic.MAINTENANCE, "holdfast upgrade", twists=INTERRUPTIBLE, weight=0.3, setups=("local",))
def rewrite_in_place(session: Session) -> None:
    _stop(session)
    compacts = session.action == "holdfast compact"
    trains = compacts and session.dice.random() < 0.3
    session.change(session.node.directory, inPlace=compacts, trainDictionary=trains, yes=True)
    session.deployment.start()
