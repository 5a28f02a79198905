"""Steps that stop the deployment, and continue on a restored, migrated or rewritten store."""

import math
import signal

from commands import Row
from deployment import REGIONS
from history import Twist
from session import Session
from world import Backup

from actions.copies import COPIERS, back_up, finish_readers, held_since, load_dump
from actions.failover import request_lease
from actions.registry import ALONE, Topic, action
from actions.writes import append_to, backlog

INTERRUPTIBLE = frozenset({Twist.SIGNAL})


def stop_deployment(session: Session, by: signal.Signals | None = None) -> None:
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
        session.world.is_unsettled = session.world.marks.may_diverge = True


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
    restore_backup(session, session.dice.choice(world.backups), is_replicated=session.action == "holdfast-node restore")


def restore_backup(session: Session, backup: Backup, is_replicated: bool = False) -> None:
    world, before = session.world, session.world.state()
    stop_deployment(session)
    epoch = max(before["epoch"], world.epoch_seen_by_receivers()) if session.dice.random() < 0.6 else None
    if not (store := _create_store(session, backup.path, epoch, is_replicated)):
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
        _expect_marks(session, has_stated_epoch=epoch is not None)
        _check_restored(session, backup, before["actingPrimary"])
        if session.dice.random() < 0.7:
            # This names the region with the newest data, if the store is waiting for that.
            session.notices(before["actingPrimary"]).clears_mark = True
            session.run("holdfast region clear-resync", store, region=before["actingPrimary"])


def _expect_marks(session: Session, has_stated_epoch: bool) -> None:
    """A restore marks every region, except the primary if --epoch asserts that it has not changed since the backup."""
    world = session.world
    for region in REGIONS:
        world.marks.losses[region].lost |= world.oracle.accounts[region].owed
        world.marks.losses[region].reveal()
    if has_stated_epoch and (primary := world.state()["actingPrimary"]) not in world.marked_regions():
        world.marks.losses[primary].hide()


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
        restore_backup(session, copy)
    else:
        stop_deployment(session)
        _expect_log_reset(session)
        _continue_on(session, path)


@action(Topic.RESTORES, "migrate", twists=INTERRUPTIBLE, weight=1.5, setups=("replicas",))
def migrate(session: Session) -> None:
    """Goes from a local store to replicas, or back. Neither direction may lose a write."""
    to_replicas, before = not session.deployment.is_replicated, session.world.lead()
    source, exceeded = session.deployment.nodes[0].directory, _exceeded_limits(session)
    if to_replicas:
        stop_deployment(session)
        _continue_on(session, _create_store(session, source, None, True), is_replicated=True)
    else:
        # Only after a clean shutdown are all the changes that a replica has applied in its files.
        stop_deployment(session, signal.SIGTERM)
        _continue_on(session, _create_store(session, source, None, False, "--up-to-date"))
    _check_epoch_is_kept(session, before)
    if newly_exceeded := _exceeded_limits(session) - exceeded:
        session.outcome.violate("a migration takes queues beyond their limit", newly_exceeded)


def _check_epoch_is_kept(session: Session, before: Row) -> None:
    # The epoch also changes if a pending change of primary completes, if a receiver reports an epoch that was lost
    # earlier, or if the primary's database does not fit the write-ahead log.
    marks = session.world.marks
    if before.get("closing") or before["epoch"] < marks.lost_epoch or session.world.has_log and marks.may_diverge:
        return
    session.outcome.checked["epoch of a planned move"] += 1
    if (epoch := session.world.state()["epoch"]) != before["epoch"]:
        session.outcome.violate("a planned move changes the epoch", f"{epoch} after {before['epoch']}")


def _exceeded_limits(session: Session) -> set[str]:
    rows = session.run("holdfast region limits", session.node.url).rows if session.world.has_limits else []
    return {row["region"] or "total" for row in rows if row["storedBytes"] > (row["limitBytes"] or math.inf)}


@action(Topic.MAINTENANCE, "move the store to another disk", twists=INTERRUPTIBLE, setups=("local",))
def move_store(session: Session) -> None:
    before = session.world.lead()
    stop_deployment(session)
    _continue_on(session, _create_store(session, session.node.directory, None, False, "--up-to-date"))
    _check_epoch_is_kept(session, before)


@action(Topic.MAINTENANCE, "holdfast load", "holdfast recover", twists=ALONE, setups=("local",))
def rebuild(session: Session) -> None:
    before, store = session.world.lead(), None
    stop_deployment(session)
    if session.action == "holdfast load":
        backup = session.deployment.new_name("loaded")
        if load_dump(session, session.run("holdfast dump", session.node.directory).output, backup):
            store = _create_store(session, backup, None, False, "--up-to-date")
    elif session.change(session.node.directory, to=(path := session.deployment.new_disk())).is_ok:
        store = path
    _expect_log_reset(session)
    _continue_on(session, store)
    _check_epoch_is_kept(session, before)


@action(Topic.MAINTENANCE, "holdfast compact", twists=INTERRUPTIBLE, weight=1.5, setups=("local",))
@action(Topic.MAINTENANCE, "holdfast upgrade", twists=INTERRUPTIBLE, weight=0.3, setups=("local",))
def rewrite_in_place(session: Session) -> None:
    stop_deployment(session)
    compacts = session.action == "holdfast compact"
    trains = compacts and session.dice.random() < 0.3
    session.change(session.node.directory, inPlace=compacts, trainDictionary=trains, yes=True)
    session.deployment.start()
