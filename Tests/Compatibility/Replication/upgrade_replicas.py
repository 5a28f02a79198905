#!/usr/bin/env python3
"""Upgrades three replicas on etcd from the previous release to the current code, one at a time and under load.

In each scenario, the digests must agree after every step, and no write may be lost or queued twice.

  rolling    Old and new replicas lead in turn. The log reaches the new command version without an operator's request,
             and an empty replica then replays it from its first entry.
  blocked    The same for a log that a member of a still earlier release has kept at its version. That member blocks the
             raise for a time, and then falls silent.
  absent     An old replica misses the upgrade, so an operator raises the version. The replica returns, stops with its
             store intact when it reads the raise from the log, and continues after its upgrade.
  snapshot   The same after the log has been trimmed, so that the replica must fetch a snapshot.

Needs etcd-server, etcd-client and git. Exit code 0: all of this is true; 1: something failed.
"""

import argparse
import contextlib
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

import builds
from upgrade_checks import ANCIENT, NEW_VERSION, OLD_VERSION, check, check_refusal, check_store, named_in_notices, say
from upgrade_cluster import REGIONS, Cluster, Deliveries, Load, Replica, refusing_receiver, wait_until, write_line

SCENARIOS = ["rolling", "blocked", "absent", "snapshot"]
# Commands that every replica must refuse in the same way, because their outcome is part of the compared state.
REFUSED = [
    "/fail?region=eu&epoch=9999",
    "/fail?region=xx",
    "/readmit?region={primary}&force=true",
    "/switchover?region={primary}",
    "/acknowledge?region=us&through=99999999",
    "/pause?region=xx&reason=x",
    "/clear-resync?region=xx",
    "/drain?region=xx",
]


class Programs(NamedTuple):
    old: Path
    new: Path
    tool: Path


class Upgrade:
    def __init__(
        self, scenario: str, work: Path, programs: Programs, seconds: float, cleanup: contextlib.ExitStack
    ) -> None:
        self.scenario = scenario
        self.programs = programs
        self.seconds = seconds
        self.epoch = 1
        self.eu = Deliveries("eu")
        self.ap = Deliveries("ap")
        options = ["--region", f"eu={cleanup.enter_context(refusing_receiver(self.eu))}"]
        if scenario == "snapshot":
            options += ["--retain-bytes", "1", "--retain-entries", "1"]
        self.cluster = Cluster(work, programs.old, options, cleanup)
        if scenario == "blocked":
            # The previous release gives a new deployment the lowest version in the members' reports.
            self.cluster.plant_report(OLD_VERSION - 1)
        self.cluster.must("POST", "/configure", {"local": "us", "regions": REGIONS, "automaticFailover": True})
        self.cluster.must("POST", "/append?region=us", write_line("again", 1, "first"))
        self.load = Load(self.cluster, self.ap)

    def run(self) -> None:
        self.step("three old replicas")
        if self.scenario in ("absent", "snapshot"):
            self.upgrade_without_one()
        else:
            self.upgrade_all()
            self.replay_from_the_start(self.cluster.replicas[0])
        self.load.end()
        self.check_deliveries()

    def upgrade_all(self) -> None:
        cluster, new = self.cluster, self.programs.new
        last = cluster.leader()
        first, second = (replica for replica in cluster.replicas if replica is not last)
        if self.scenario == "blocked":
            self.upgrade_while_blocked(first)
        else:
            cluster.replace(first, new)
        self.wait_for_version(OLD_VERSION, [first])
        cluster.make_leader(last)
        self.step(f"{first.name} is new, an old replica leads")
        cluster.make_leader(first)
        self.step(f"{first.name} is new, and leads two old ones")
        self.check_waits_for([second, last], first)
        check_refusal(first.ask_socket("raise-version"), "illegalTransition", second.name, last.name)
        self.check_reused_identity_is_refused()
        cluster.replace(second, new)
        cluster.make_leader(last)
        self.step(f"{first.name} and {second.name} are new, and an old one leads them")
        cluster.make_leader(second)
        self.step(f"{second.name} leads, and waits for {last.name}")
        self.check_waits_for([last], second)
        cluster.replace(last, new)
        self.wait_for_version(NEW_VERSION, cluster.replicas)
        self.step(f"all are new, and the leader has raised the version to {NEW_VERSION}")
        self.check_waits_for([], first, NEW_VERSION)

    def upgrade_while_blocked(self, replica: Replica) -> None:
        """Upgrades the first replica while a member reports that it does not know the minimum version."""
        cluster = self.cluster
        others = [other for other in cluster.replicas if other is not replica]
        with cluster.repeating_report(OLD_VERSION - 1):
            cluster.replace(replica, self.programs.new)
            self.step(f"{replica.name} is new, and only follows")
            check_refusal(replica.ask_socket('pause {"region":"log"}'), "logUnavailable", ANCIENT)
            check(replica.attempt("GET", "/ready").status == 503, f"{replica.name} is ready")
            for other in others:
                other.shut_down()
            time.sleep(self.seconds)
            check(not replica.ask_socket("member")["leading"], f"{replica.name} leads")
            for other in others:
                other.start()
            cluster.wait_until_ready()
            self.step("the old replicas have restarted")
            check(replica.version() == OLD_VERSION - 1, f"{replica.name} has raised the version")
        # Silence must end the block, although the member's last report is still there.
        self.wait_for_version(OLD_VERSION, [replica])
        wait_until(f"{replica.name} is ready", lambda: replica.attempt("GET", "/ready").status == 200)
        cluster.remove_planted_report()

    def replay_from_the_start(self, replica: Replica) -> None:
        """Empties a replica, which then executes the entries of every command version that the log has had."""
        cluster = self.cluster
        replica.shut_down()
        shutil.rmtree(replica.directory)
        cluster.replace(replica, self.programs.new)
        self.step(f"{replica.name} has replayed the whole log")
        check(not cluster.read_etcd("snapshot"), f"{replica.name} may have installed a snapshot; lower --seconds")
        self.wait_for_version(NEW_VERSION, [replica])

    def upgrade_without_one(self) -> None:
        cluster = self.cluster
        first, second, absent = cluster.replicas
        absent.shut_down()
        for replica in first, second:
            cluster.replace(replica, self.programs.new)
            self.step(f"{absent.name} is absent, and {replica.name} is new")
        self.check_waits_for([absent], first)

        def is_refused_only_for_the_count() -> bool:
            response = first.ask_socket('raise-version {"members":3}')
            check_refusal(response, "illegalTransition")
            # The absent replica counts as running until it has been silent for ten seconds.
            return absent.name not in response["message"]

        wait_until(f"{absent.name} counts as absent", is_refused_only_for_the_count)
        self.check_waits_for([absent], second)
        cluster.must("POST", "/raise-version", statuses=(204,), on=first)
        self.wait_for_version(NEW_VERSION, cluster.running)
        self.step(f"an operator has raised the version to {NEW_VERSION}")
        if self.scenario == "snapshot":
            raised = cluster.must("POST", "/check-digest", on=first)["index"]
            cluster.must("POST", "/snapshot", statuses=(204,), on=first)
            wait_until("the raise is trimmed", lambda: cluster.is_compacted(raised))
        self.check_old_replica_stops(absent)
        cluster.replace(absent, self.programs.new)
        self.wait_for_version(NEW_VERSION, cluster.replicas)
        cluster.make_leader(absent)
        self.step(f"{absent.name} has stopped with the old program, and continues with the new one")

    def check_old_replica_stops(self, replica: Replica) -> None:
        earlier_output = len(replica.log)
        replica.start()
        # The load and the other checks must not count on it.
        replica.is_running = False
        wait_until(f"{replica.name} stops with the old program", lambda: replica.process.poll() is not None)
        output, status = replica.log[earlier_output:], replica.process.returncode
        # A snapshot can have features of the new release, which the old one refuses before it reads the version.
        codes = ["unknownCommand", "formatTooNew"] if self.scenario == "snapshot" else ["unknownCommand"]
        is_expected = status == 78 and any(code in output for code in codes)
        check(is_expected, f"{replica.name} has ended with {status}: {output}")
        has_fetched = "Fetching a snapshot" in output
        check(has_fetched == (self.scenario == "snapshot"), f"{replica.name} has caught up the other way: {output}")
        check_store(self.programs.tool, replica.socket_directory)

    def wait_for_version(self, version: int, replicas: list[Replica]) -> None:
        wait_until(f"the version is {version}", lambda: all(replica.version() == version for replica in replicas))

    def check_waits_for(self, awaited: list[Replica], witness: Replica, version: int = OLD_VERSION) -> None:
        """Checks that the witness's health names exactly these replicas, and that the log is at this version."""
        names, expected = [each.name for each in self.cluster.replicas], sorted(each.name for each in awaited)
        wait_until(
            f"the health of {witness.name} names {expected}",
            lambda: named_in_notices(witness.ask_socket("health"), names) == expected,
        )
        member = witness.ask_socket("member")
        check(member["commandVersion"] == version, f"the version is not {version}: {member}")

    def check_reused_identity_is_refused(self) -> None:
        """Checks that old and new replicas both apply a rule that command version 1 lacks."""
        for replica in self.cluster.replicas:
            line = write_line("again", 1, f"by {replica.name}")
            response = self.cluster.must("POST", "/append?region=us", line, statuses=(400,), on=replica)
            check(response["error"]["code"] == "identityConflict", f"{replica.name} has responded with {response}")

    def step(self, description: str) -> None:
        """Continues the load for a while, changes the acting primary, and compares the replicas."""
        cluster = self.cluster
        say(f"{description}: {cluster.leader().name} leads")
        time.sleep(self.seconds)
        self.run_operator_commands()
        state = cluster.must("GET", "/state")
        check(state["epoch"] == self.epoch, f"the epoch is not {self.epoch}: {state}")
        stored = cluster.must("POST", "/check-digest")
        digests = {}
        for replica in cluster.running:
            replica.check_running()
            digests[replica.name] = cluster.must("GET", f"/digest?index={stored['index']}", on=replica)["digest"]
        check(len(set(digests.values())) == 1, f"the replicas differ at index {stored['index']}: {digests}")
        self.eu.check_no_conflicts()
        self.ap.check_no_conflicts()
        say(f"  {len(self.load.acknowledged)} writes, one digest at index {stored['index']}: {stored['digest']}")

    def run_operator_commands(self) -> None:
        """Sends each command to a random replica, and ends with a failover and a readmission."""
        cluster = self.cluster
        primary = cluster.must("GET", "/state")["actingPrimary"]
        for path in REFUSED:
            cluster.must("POST", path.format(primary=primary), statuses=(400, 404, 409))
        cluster.must("POST", "/append?region=log", write_line("log", self.epoch, "v"))
        for path in "/drain?region=log", "/pause?region=eu", "/resume?region=eu":
            cluster.must("POST", path)
        # If the first response was lost, the repeated request is refused, because the epoch has changed.
        cluster.must("POST", f"/fail?region={primary}&epoch={self.epoch}", statuses=(200, 409))
        self.epoch += 1
        readmit = f"/readmit?region={primary}&force=true"
        wait_until(f"{primary} is readmitted", lambda: cluster.any().attempt("POST", readmit).status == 200, 30)

    def check_deliveries(self) -> None:
        """Receives the remaining entries of both queues, and checks all of them."""
        while True:
            answer = self.cluster.must("POST", "/drain?region=ap")
            self.ap.record(answer["entries"])
            if answer["remaining"] == 0:
                break

        def is_eu_empty() -> bool:
            (queue,) = (row for row in self.cluster.must("GET", "/state")["regions"] if row["region"] == "eu")
            return not queue["entries"]

        wait_until("the queue of eu is delivered", is_eu_empty)
        self.eu.check_complete(self.load.acknowledged)
        self.ap.check_complete(self.load.acknowledged)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    previous = parser.add_mutually_exclusive_group(required=True)
    previous.add_argument("--commit", help="the commit of the previous release, which is built")
    previous.add_argument("--old", type=Path, help="the path of the previous release's holdfast-node")
    parser.add_argument("--new", type=Path, help="the path of the current holdfast-node, with holdfast beside it")
    parser.add_argument("--scenario", action="append", choices=SCENARIOS, help="a scenario to run (default: all)")
    parser.add_argument("--seconds", type=float, default=10, help="the duration of the load in each step")
    options = parser.parse_args()
    old = (options.old or builds.build_node(options.commit)).absolute()
    new = (options.new or builds.build_program("holdfast-node")).absolute()
    programs = Programs(old, new, new.with_name("holdfast") if options.new else builds.build_program("holdfast"))
    # By default, SIGTERM would skip the cleanup and leave the servers running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    for scenario in options.scenario or SCENARIOS:
        work = Path(tempfile.mkdtemp(prefix="holdfast-upgrade-"))
        say(f"Scenario '{scenario}'. Logs and data, which remain after a failure: {work}")
        with contextlib.ExitStack() as cleanup:
            Upgrade(scenario, work, programs, options.seconds, cleanup).run()
        shutil.rmtree(work)
    say("The upgrade test passed.")


if __name__ == "__main__":
    main()
