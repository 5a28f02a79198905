"""Runs failure scenarios against the service, and compares the regions' databases row by row after each."""

import argparse
import concurrent.futures
import json
import pathlib
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable

from clients import Clients
from databases import Databases, Postgres, SQLite
from deployment import Deployment, call, until

SCENARIOS: dict[str, Callable[[Deployment], None]] = {}


def scenario(function: Callable[[Deployment], None]) -> Callable[[Deployment], None]:
    SCENARIOS[function.__name__] = function
    return function


# Steps


def fill(d: Deployment, prefix: str, count: int = 3) -> None:
    for number in range(count):
        assert d.write("put", f"{prefix}{number}", name=prefix)


def expect(d: Deployment, statement: str, *rows: tuple[str, ...]) -> None:
    d.drain()
    found = d.sql("us", statement)
    assert found == list(rows), f"{statement}: {found}"


def kill_before_commit(d: Deployment, request: str, **change: object) -> None:
    """Kills us after the store has accepted a write, while the response is still on its way."""
    d.drain()
    head = d.status()["us"]["head"]
    d.tell("us", "ap", "delay 0.3")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        pool.submit(d.post, "us", request, change)
        until("the store has the write", lambda: d.status()["us"]["head"] > head)
        d.stop("us")
    d.tell("us", "ap", "delay 0")


def resync(d: Deployment, *regions: str) -> None:
    """Checks that exactly these regions are reported and cannot lead, and repairs them as the guide says."""
    until(f"{regions} need a resync", lambda: d.regions_in("needsResync") == set(regions))
    findings = map(json.loads, d.tool("doctor", "--format", "jsonl").stdout.splitlines())
    assert {row["check"] for row in findings if row["verdict"] == "fail"} == {f"region {r}" for r in regions}
    metrics = d.tool("info", "--format", "prometheus").stdout.splitlines()
    assert sum(line.startswith("holdfast_needs_resync") and line.endswith(" 1") for line in metrics) == len(regions)
    primary = d.write("put", "while-marked", name="x")
    assert primary and primary not in regions
    for region in regions:
        assert d.tool("region fail", primary, "--to", region, "--force").returncode == 1
        assert d.tool("replication check-source", region).returncode == 1
        if region in d.processes:
            d.stop(region, signal.SIGTERM)
        d.copy(primary, region)
        d.start(region)


def under_load(d: Deployment, *steps: Callable[[], object]) -> None:
    clients = Clients(d, 4)
    for step in steps:
        clients.await_progress()
        step()
    clients.await_progress()
    clients.finish()
    d.drain()
    clients.check()


# Failovers


@scenario
def outbox(d: Deployment) -> None:
    """The killed primary's last write is in the log, but not in its database. A newer write must win."""
    d.write("put", "key", name="v0")
    kill_before_commit(d, "old", op="put", id="key", name="OLD")
    assert d.write("delete", "key") != "us"
    d.start("us")
    expect(d, "SELECT name FROM profiles")


@scenario
def natural(d: Deployment) -> None:
    """SIGKILL of the primary under load."""
    under_load(d, lambda: d.stop("us"), lambda: d.start("us"))


@scenario
def queued(d: Deployment) -> None:
    """The promoted region has a backlog, which it must apply before it writes."""
    for region in ("eu", "ap"):
        d.operate("region replay", region, "--rate", "3", "--batch-entries", "2")
    fill(d, "filler", 30)
    d.write("put", "key", name="OLD")
    d.stop("us")
    d.write("put", "key", name="NEW")
    d.start("us")
    expect(d, "SELECT name FROM profiles WHERE id = 'key'", ("NEW",))


@scenario
def unique(d: Deployment) -> None:
    """Two users take one address, one before and one after the failover."""
    kill_before_commit(d, "ann", op="put", id="ann", name="Ann", email="a@example.org")
    assert d.write("put", "bob", name="Bob", email="a@example.org") is None
    d.start("us")
    expect(d, "SELECT id FROM profiles", ("ann",))


@scenario
def balance(d: Deployment) -> None:
    """The same money is spent before and after the failover, and the first client repeats its request."""
    d.write("add", "ann", amount=100)
    kill_before_commit(d, "first", op="transfer", id="ann", to="bob", amount=100)
    assert d.write("transfer", "ann", to="cy", amount=100) is None
    assert d.write("transfer", "ann", "first", to="bob", amount=100)
    d.start("us")
    expect(d, "SELECT * FROM accounts ORDER BY id", ("ann", "0"), ("bob", "100"))


@scenario
def race(d: Deployment) -> None:
    """One client creates a profile while another deletes it, through two processes of the primary."""
    d.start("us2")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        for number in range(200):
            pair = [("us", "put"), ("us2", "delete")]
            posts = [pool.submit(d.post, name, f"{op}{number}", {"op": op, "id": f"u{number}"}) for name, op in pair]
            assert [post.result()[0] for post in posts] == [201, 201]


@scenario
def planned(d: Deployment) -> None:
    """Switchovers under load."""
    under_load(d, lambda: d.operate("region switchover", "eu"), lambda: d.operate("region switchover", "us"))


@scenario
def half(d: Deployment) -> None:
    """A reader in a secondary never sees half of a transfer, and a client reads its own write there."""
    d.write("add", "ann", amount=1000)
    d.drain()
    d.operate("region pause", "eu")
    for _ in range(300):
        d.write("split", "ann", to="bob", amount=1)
    index = d.post("us", "own", {"op": "put", "id": "own", "name": "mine"})[1]
    with concurrent.futures.ThreadPoolExecutor() as pool:
        read = pool.submit(call, d.port("eu"), "GET", f"/profiles/own?after={index}")
        pool.submit(d.operate, "region resume", "eu")
        while not read.done():
            assert d.sql("eu", "SELECT sum(balance) FROM accounts") == [("1000",)]
        assert read.result() == (200, "mine")


@scenario
def schema(d: Deployment) -> None:
    """The primary gets a new operation first. The others wait for their upgrade, without needing a resync."""
    d.stop("us", signal.SIGTERM)
    d.start("us", APP_VERSION="2")
    d.write("put", "ann", name="Ann")
    assert d.write("verify", "ann") == "us"
    until("doctor reports the refused write", lambda: "is stuck after log index" in d.tool("doctor").stdout)
    assert not d.regions_in("needsResync")
    for region in ("eu", "ap"):
        d.stop(region, signal.SIGTERM)
        d.start(region, APP_VERSION="2")
    expect(d, "SELECT name FROM profiles", ("Ann (verified)",))


# Databases that are restored, emptied or copied


def restore_old_backup(d: Deployment, region: str, is_running: bool) -> None:
    fill(d, "before")
    d.drain()
    d.databases.back_up(d.root / region, d.root / "backup")
    fill(d, "between")
    d.drain()
    if not is_running:
        d.stop(region, signal.SIGTERM)
    d.databases.restore(d.root / "backup", d.root / region)
    if not is_running:
        d.start(region)
    resync(d, region)
    expect(d, "SELECT count(*) FROM profiles", ("7",))


@scenario
def old_backup(d: Deployment) -> None:
    """The primary's database is restored from an older backup."""
    restore_old_backup(d, "us", is_running=False)


@scenario
def old_backup_running(d: Deployment) -> None:
    """The same without a restart of the service, as when an asynchronous standby is promoted."""
    restore_old_backup(d, "us", is_running=True)


@scenario
def old_backup_secondary(d: Deployment) -> None:
    """A secondary's database is restored from an older backup."""
    restore_old_backup(d, "eu", is_running=False)


@scenario
def lost_database(d: Deployment) -> None:
    """eu starts with an empty database, and must not take over when the primary dies."""
    fill(d, "before")
    d.drain()
    d.stop("eu")
    d.databases.delete(d.root / "eu")
    d.start("eu")
    until("eu needs a resync", lambda: d.regions_in("needsResync"))
    d.stop("us")
    assert d.write("put", "last", name="x") == "ap"
    d.start("us")
    resync(d, "eu")


@scenario
def rebuilt(d: Deployment) -> None:
    """eu is rebuilt under load from a copy of the primary."""
    steps = [lambda: d.stop("eu"), lambda: d.databases.delete(d.root / "eu"), lambda: d.copy("us", "eu")]
    under_load(d, *steps, lambda: d.start("eu"))


@scenario
def fourth(d: Deployment) -> None:
    """sa joins. It is deployed before the store knows it, with a copy that is too old; us and eu are not redeployed."""
    fill(d, "before")
    d.regions.append("sa")
    d.copy("eu", "sa")
    d.start("sa")
    fill(d, "during")
    d.stop("ap", signal.SIGTERM)
    d.start("ap")
    resync(d, "sa")
    fill(d, "after")


@scenario
def migrated(d: Deployment) -> None:
    """Databases with existing rows get their first position as the guide says, and outrank an empty one."""
    # Only databases with equal rows may get the same position.
    d.drain()
    for region in d.regions:
        d.stop(region)
        d.sql(region, "DELETE FROM holdfast_position")
    shutil.rmtree(d.store)
    for region in ("eu", "ap"):
        d.sql(region, "INSERT INTO profiles VALUES ('old', 'from the outbox', 'old@example.org')")
        d.sql(region, "INSERT INTO holdfast_position VALUES (1, 0, 0, 1, 1)")
    for region in d.regions:
        d.start(region)
    resync(d, "us")
    expect(d, "SELECT name FROM profiles WHERE id = 'old'", ("from the outbox",))


# Stores that are lost or restored


def lose_store(d: Deployment) -> None:
    """The store is lost while eu is the primary, and us is down and behind."""
    fill(d, "before")
    d.operate("backup", "--to", str(d.root / "backup"))
    d.operate("region switchover", "eu")
    d.stop("us")
    fill(d, "queued")
    until("ap has caught up", lambda: (row := d.status()["ap"])["index"] == row["head"])
    d.stop("ap")
    shutil.rmtree(d.store)


@scenario
def empty_store(d: Deployment) -> None:
    """A new store waits for every region, and continues from the most advanced database."""
    lose_store(d)
    d.start("ap")
    until("the reset waits for us", lambda: d.regions_in("awaited") == {"us"})
    d.start("us")
    resync(d, "us")
    expect(d, "SELECT count(*) FROM profiles", ("7",))


@scenario
def restored_store(d: Deployment) -> None:
    """A restored store does the same, and the operator goes on without the region that is down."""
    lose_store(d)
    restore = [d.programs / "holdfast", "restore", d.root / "backup", "--to", d.store, "--yes"]
    subprocess.run([str(word) for word in restore], check=True, stdout=subprocess.DEVNULL)
    d.start("ap")
    until("the reset waits for us", lambda: d.regions_in("awaited") == {"us"})
    d.operate("replication skip", "us", "--yes")
    resync(d, "us")
    expect(d, "SELECT count(*) FROM profiles", ("7",))


def run(programs: pathlib.Path, databases: Databases, steps: Callable[[Deployment], None]) -> int:
    deployment = Deployment(programs, databases)
    try:
        for region in deployment.regions:
            deployment.start(region)
        assert deployment.write("delete", "nobody") == "us"
        steps(deployment)
        deployment.drain()
        rows = deployment.compare()
        deployment.stop("ap")
        deployment.operate("check", "--level", "full")
    except Exception:
        print(f"The databases and the logs are in {deployment.root}.", file=sys.stderr)
        raise
    finally:
        deployment.close()
    shutil.rmtree(deployment.root)
    return rows


def serve(d: Deployment) -> None:
    print(f"""Three regions are running. Try these commands, and press Ctrl-C to stop:
  curl -d '{{"op":"put","id":"ann","name":"Ann"}}' 127.0.0.1:{d.port("us")}/changes/request-1
  curl '127.0.0.1:{d.port("eu")}/profiles/ann?after=2'
  {d.programs / "holdfast"} replication status {d.store}""")
    sys.stdout.flush()
    signal.pause()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=pathlib.Path, help="the directory with 'profiles' and 'holdfast'")
    parser.add_argument("scenarios", nargs="*", help=f"default: all of {', '.join(SCENARIOS)}")
    parser.add_argument("--postgres", action="store_true", help="use PostgreSQL instead of SQLite")
    parser.add_argument("--serve", action="store_true", help="only start the regions, until Ctrl-C")
    options = parser.parse_intermixed_args()
    if unknown := [name for name in options.scenarios if name not in SCENARIOS]:
        parser.error(f"there is no scenario '{unknown[0]}'; choose from {', '.join(SCENARIOS)}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    databases: Databases = Postgres() if options.postgres else SQLite()
    try:
        if options.serve:
            run(options.programs, databases, serve)
        for name in options.scenarios or SCENARIOS:
            began = time.monotonic()
            rows = run(options.programs, databases, SCENARIOS[name])
            print(f"{name:22}{time.monotonic() - began:4.0f} s   all {rows} rows are equal in every region", flush=True)
    except KeyboardInterrupt:
        sys.exit(130)
    finally:
        databases.close()


if __name__ == "__main__":
    main()
