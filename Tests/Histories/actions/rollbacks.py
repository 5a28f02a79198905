"""Steps that take a store's files, a region's data or both back to an earlier copy, without telling anybody."""

import os
import shutil
import signal

from commands import parse_rows
from deployment import REGIONS, SPARE, holds_within, wait_for
from receiver import Mode, Snapshot
from session import Session
from world import Copy

from actions.copies import back_up
from actions.failover import LEASE_MS, eligible_successor
from actions.faults import let_drain
from actions.registry import ALONE, Topic, action
from actions.restores import restore_backup, stop_deployment
from actions.writes import append_to


def _deliver(session: Session, region: str) -> bool:
    """Appends new writes, and returns whether the store has acknowledged the region's receipt for the last one."""
    world, receiver = session.world, session.deployment.receivers[region]
    let_drain(session, [region])
    newest = next(world.write_numbers)
    if not append_to(session, [region], 3) or not holds_within(1, lambda: not world.regions()[region]["entries"]):
        return False
    return receiver.confirmed is not None and receiver.confirmed.number > newest


def _queue(session: Session, region: str) -> None:
    """Appends writes that only the store has."""
    session.set_receiver(region, Mode.DOWN)
    append_to(session, [region], 3)


def _copy_region(session: Session, region: str) -> Snapshot:
    """Copies the region's data, and returns that copy or an earlier one."""
    copies = session.world.region_copies[region]
    copies.append(session.deployment.receivers[region].snapshot())
    return session.dice.choice(copies)


def _put_region_back(session: Session, region: str, copy: Snapshot) -> None:
    lost = session.deployment.receivers[region].go_back(copy)
    session.outcome.note(f"the data of {region} is rolled back, and loses {len(lost)} writes")
    session.world.marks.losses[region].lost |= lost


def _copy_files(session: Session, store: str, by: signal.Signals | None = None) -> Copy:
    world = session.world
    state = parse_rows(session.deployment.get("/configuration"))[0] | world.lead()
    if store == SPARE:
        world.audit()
    else:
        stop_deployment(session, by)
    path = shutil.copytree(store, session.deployment.new_name("copy"), ignore=shutil.ignore_patterns("*.sock"))
    regions = [SPARE] if store == SPARE else REGIONS
    world.copies.append(Copy(store, path, {name: set(world.oracle.accounts[name].owed) for name in regions}, state))
    session.deployment.start()
    return world.copies[-1]


def _put_files_back(session: Session, copy: Copy) -> None:
    """Replaces the files of a stopped store. It cannot notice that by itself, so all losses are hidden from it."""
    world, receivers = session.world, session.deployment.receivers
    session.outcome.note(f"{copy.store} is rolled back")
    for name in os.listdir(copy.store):
        os.remove(f"{copy.store}/{name}")
    shutil.copytree(copy.path, copy.store, dirs_exist_ok=True)
    for region, writes in copy.writes.items():
        account = world.oracle.accounts[region]
        world.oracle.check_arrivals(region, receivers[region].arrivals)
        world.marks.losses[region].lost |= account.owed
        world.marks.losses[region].hide()
        account.go_back()
        # The copy still has these, unless the replay has delivered or a limit has dropped them before the stop.
        account.owed = set() if account.may_overflow else set(writes)
    if copy.store != SPARE:
        world.marks.lost_epoch = world.epoch_seen_by_receivers()
        world.oracle.primaries.clear()
        world.oracle.lease_ends.clear()
        # Their epochs and their writes belong to the history that has been undone.
        world.backups.clear()


def _start_on(session: Session, copy: Copy, last_epoch: int) -> None:
    """Starts the store after a rollback. A receiver or a keeper that has seen a later epoch may then tell it so."""
    world, receivers, epoch = session.world, session.deployment.receivers, copy.state["epoch"]
    regions = set(copy.state["regions"])
    # Only a store with leases believes its receivers.
    witnesses = sorted(name for name in regions if receivers[name].epoch > epoch and copy.state.get("leaseMs"))
    if asks_receiver := witnesses and session.dice.random() < 0.7:
        session.set_receiver(session.dice.choice(witnesses), Mode.UP)
    session.deployment.start()
    if copy.state.get("closing"):
        # The change of primary that is pending in the copy can reach the lost epoch first, which hides the rollback.
        return
    if not asks_receiver:
        if last_epoch <= epoch or session.dice.random() < 0.3:
            return
        session.run("POST /lead", region=copy.state["actingPrimary"], process=1, epochSeen=last_epoch)
    session.outcome.checked["lost epoch"] += 1
    wait_for("a lost epoch does not mark all regions", lambda: world.marked_regions() == regions, world.marked_regions)
    for region in regions:
        world.marks.losses[region].reveal()


def _roll_back(session: Session, copy: Copy) -> None:
    epoch = session.world.state()["epoch"]
    stop_deployment(session)
    _put_files_back(session, copy)
    _start_on(session, copy, epoch)


def _has_plain_files(session: Session) -> bool:
    return not session.deployment.is_replicated and not session.world.has_log


@action(Topic.RESTORES, "roll back the node's store", twists=ALONE, weight=2)
def roll_back_store(session: Session) -> None:
    """Copies the stopped store, or puts such a copy back."""
    if not _has_plain_files(session):
        return
    store = str(session.node.directory)
    if copies := [copy for copy in session.world.copies if copy.store == store]:
        _roll_back(session, session.dice.choice(copies))
    else:
        _copy_files(session, store)


@action(Topic.MOVES, "roll back the spare store", twists=ALONE, weight=1.5)
def roll_back_spare(session: Session) -> None:
    if copies := [copy for copy in session.world.copies if copy.store == SPARE]:
        session.world.audit()
        _put_files_back(session, copies[0])
    elif os.path.exists(SPARE):
        _copy_files(session, SPARE)


@action(Topic.RESTORES, "roll back the store past a failover", twists=ALONE, setups=("local",))
def roll_back_past_failover(session: Session) -> None:
    if not _has_plain_files(session):
        return
    if session.dice.random() < 0.7:
        session.run("holdfast region lease", session.store, f"{LEASE_MS}ms")
    successor = eligible_successor(session)
    copy = _copy_files(session, str(session.node.directory))
    session.run("POST /fail", region=copy.state["actingPrimary"], to=successor, force=True)
    holds_within(1, lambda: session.world.state()["epoch"] > copy.state["epoch"])
    _deliver(session, region := session.region())
    _queue(session, region)
    _roll_back(session, copy)


@action(Topic.RESTORES, "roll back a region", twists=ALONE, weight=1.5)
@action(Topic.BASICS, "restore a region from its backup", twists=ALONE, weight=0.3)
def roll_back_region(session: Session) -> None:
    """The region loses the last write that it has confirmed, which is the only one that the store asks for."""
    if session.world.has_log:
        return
    copy = _copy_region(session, region := session.region())
    if _deliver(session, region):
        if session.dice.random() < 0.5:
            _queue(session, region)
        session.world.audit()
        _put_region_back(session, region, copy)


@action(Topic.RESTORES, "roll back a region and the store", twists=ALONE, weight=1.5)
def roll_back_both(session: Session) -> None:
    """The two copies are from different times. The operator restores the store, or puts its files back."""
    world, region = session.world, session.region()
    if world.has_log:
        return
    older = _copy_region(session, region)
    if not _deliver(session, region):
        return
    if _has_plain_files(session) and session.dice.random() < 0.6:
        _roll_back_files_and_region(session, region, older)
        return
    back_up(session)
    newer = _copy_region(session, region)
    if world.backups and _deliver(session, region):
        world.audit()
        _put_region_back(session, region, session.dice.choice([older, newer]))
        restore_backup(session, world.backups[-1], session.deployment.is_replicated)


def _roll_back_files_and_region(session: Session, region: str, older: Snapshot) -> None:
    # After a clean shutdown, the files have the receipt that `older` lacks.
    files = _copy_files(session, str(session.node.directory), signal.SIGTERM)
    newer = session.deployment.receivers[region].snapshot()
    _deliver(session, region)
    _queue(session, region)
    stop_deployment(session)
    _put_region_back(session, region, data := session.dice.choice([older, older, newer]))
    _put_files_back(session, files)
    if data is older:
        session.world.marks.losses[region].reveal()
    _start_on(session, files, files.state["epoch"])
