"""Replicas as one service: their names and addresses, their snapshots, their leader, and the tool on their files."""

import json
import os
import resource
import shutil
import signal
import socket

from harness import (
    DEPLOYMENT,
    SHORT_LOG,
    Node,
    ProgramTest,
    digests,
    free_port,
    node_command,
    probe,
    tool,
    until,
    writes,
)


class ReplicaTest(ProgramTest):
    def cluster(self, count: int, *options: object) -> list[Node]:
        nodes = [self.replica(*options, name=f"r{number + 1}") for number in range(count)]
        nodes[0].post("/configure", DEPLOYMENT)
        return nodes

    def restart(self, node: Node) -> None:
        node.stop()
        node.start()
        until(lambda: probe(node.port, "/state") == 200)

    def test_any_replica_queues_writes_without_an_identity_as_new_ones_also_after_a_restart(self) -> None:
        nodes, body = self.cluster(2), '{"key":"k","value":"a"}{"key":"k","kind":"delete"}'
        for number in range(3):
            self.assertEqual([node.post("/append?region=eu", body).json[0]["accepted"] for node in nodes], [2, 2])
            if number == 1:
                self.restart(nodes[1])
        self.assertEqual(nodes[0].queue("eu")["next"], 13)

    def test_a_queue_is_delivered_in_order_whichever_replica_leads(self) -> None:
        receiver = self.receiver()
        nodes = self.cluster(3, "--region", f"eu={receiver.url}")
        for number, node in enumerate([*nodes, nodes[0]]):
            node.post("/append?region=eu", writes(range(number * 50 + 1, number * 50 + 51)))
            if number < 2:
                self.restart(node)
        until(lambda: nodes[0].queue("eu")["entries"] == 0)
        self.assertEqual(list(dict.fromkeys(key for key, _ in receiver.received)), [f"k{n}" for n in range(1, 201)])
        # The warning about missing URLs names the secondary, but not the primary.
        until(lambda: any("holdfast.regions=ap" in node.log for node in nodes))
        self.assertFalse(any("holdfast.regions=ap, us" in node.log for node in nodes))

    def test_an_empty_replica_reports_that_it_needs_a_snapshot_until_another_one_provides_it(self) -> None:
        *others, wiped = nodes = self.cluster(3, *SHORT_LOG)
        for number, node in enumerate(nodes):
            node.post("/append?region=eu", writes(range(number * 100 + 1, number * 100 + 101)))
        wiped.stop()
        shutil.rmtree(wiped.directory)
        count = 300 + self.trim_log(others[0])
        count += others[1].post("/append?region=eu", writes(range(301, 401))).json[0]["accepted"]
        for node in others:
            node.stop()
        wiped.start()
        until(lambda: "needsSnapshot" in wiped.ask("GET", "/ready").text)
        ready = wiped.ask("GET", "/ready")
        self.assertEqual((ready.status, probe(wiped.port, "/live")), (503, 200))
        self.assertEqual([ready.json[name] for name in ("ready", "member", "appliedIndex")], [False, "r3", 0])
        self.assertGreater(ready.json["lastIndex"], 0)
        for node in others:
            node.start()
        until(lambda: all(probe(node.port, "/state") == 200 for node in nodes))
        self.assertEqual((wiped.queue("eu")["entries"], len(digests(nodes))), (count, 1))

    def test_two_replicas_with_the_same_name_cannot_run_at_the_same_time(self) -> None:
        (node,) = self.cluster(1)
        # A replica can be ready before it has claimed its name, and the process that claims it first keeps it.
        until(lambda: self.etcdctl("get", "holdfast/node/r1"))
        options = ["--name=r1", "--etcd", self.etcd, "--maintenance=200", f"--listen=127.0.0.1:{free_port()}"]
        outcome = node_command(self.directory / "other", *options)
        self.assertEqual(outcome.returncode, 75, outcome.stderr)
        self.assertRegex(outcome.stderr, f"'r1'.*{node.url}")
        self.assertRegex(node.get("/health").text, "^good")
        # After a kill, the same replica can use its name again at once.
        self.restart(node)
        node.post("/append?region=eu", writes([1]))

    def test_replicas_reach_each_other_at_ipv6_addresses_and_at_names(self) -> None:
        region = f"--region=eu=http://127.0.0.1:{free_port()}/"
        nodes = [self.replica(region, name=name, host=host) for name, host in (("r1", "[::1]"), ("r2", "localhost"))]
        nodes[0].post("/configure", DEPLOYMENT)
        for node in nodes:
            # The follower learns this from the leader.
            until(lambda node=node: '"hasAddress":true' in node.get("/status").text)
            until(lambda node=node: f'"address":"{node.url}"' in node.get("/status").text)

    def test_the_metrics_show_the_leader_and_each_lag_and_count_failovers_by_reason(self) -> None:
        first, _ = nodes = self.cluster(2)

        def samples(name: str) -> list[float]:
            return [value for sample, value in first.metrics().items() if sample.startswith(name + '{member="r')]

        def failovers(node: Node, reason: str) -> float:
            return node.metrics()[f'holdfast_failovers_total{{reason="{reason}"}}']

        def has_failed_over() -> bool:
            first.post("/heartbeat?region=eu")
            return any(failovers(node, "automatic") for node in nodes)

        first.post("/configure", {"remove": ["ap"]})
        first.post("/switchover?region=eu")
        first.post("/fail?region=eu")
        # Replicas accept commands before the election has ended, and before each has reported its progress.
        until(lambda: sum(samples("holdfast_leader")) == 1 and len(samples("holdfast_replica_lag")) == 2)
        self.assertEqual([failovers(first, reason) for reason in ("switchover", "demanded", "automatic")], [1, 1, 0])
        # The primary sends no heartbeats. Only the replica that decides the failover counts it.
        first.post("/heartbeat?region=eu")
        first.post("/readmit?region=eu")
        first.post("/configure", {"suspectAfterMs": 1000, "automaticFailover": True})
        until(has_failed_over)
        self.assertEqual(sum(failovers(node, "automatic") for node in nodes), 1)

    def test_a_replica_that_loses_etcd_is_live_but_not_ready(self) -> None:
        node = self.replica()
        refused = node.ask("GET", "/ready?for=append")
        self.assertEqual((refused.status, refused.json["ready"], refused.json["reason"]), (503, False, "notConfigured"))
        node.post("/configure", DEPLOYMENT)
        ready = node.get("/ready?for=append").json
        self.assertEqual((ready["ready"], ready.get("reason")), (True, None))
        self.assertGreaterEqual(ready["appliedIndex"], ready["lastIndex"])
        self.lose_etcd()
        lost = node.ask("GET", "/ready?for=append")
        self.assertEqual((lost.status, lost.json["reason"], lost.json.get("lastIndex")), (503, "logUnavailable", None))
        until(lambda: probe(node.port, "/ready") == 503)
        self.assertEqual([probe(node.port, path) for path in ("/live", "/health")], [200, 200])
        self.assertEqual(node.metrics()["holdfast_log_reachable"], 0)

    def test_idle_clients_leave_file_descriptors_for_the_tool(self) -> None:
        (node,) = self.cluster(1)
        resource.prlimit(node.process.pid, resource.RLIMIT_NOFILE, (100, 100))
        clients = [self.enterContext(socket.create_connection(("127.0.0.1", node.port))) for _ in range(150)]
        until(lambda: "connections are delayed" in node.log)
        self.assertLessEqual(len(os.listdir(f"/proc/{node.process.pid}/fd")), 80)
        self.assertEqual(tool("region", "pause", node.directory, "eu").returncode, 0)
        for client in clients:
            client.close()
        self.assertTrue(node.queue("eu")["isPaused"])

    def test_the_tool_reads_every_acknowledged_write_or_warns_that_the_replica_cannot_confirm_that(self) -> None:
        first, second = self.cluster(2)
        for count, command in enumerate(["queues", "info", "backup", "dump", "queues", "info"], 1):
            first.post("/append?region=eu", writes([count]))
            outcome = tool(command, second.directory, *["--to", self.directory / "backup"] * (command == "backup"))
            self.assertEqual((outcome.returncode, f'"entries":{count},' in outcome.stdout), (0, True), outcome)
        second.process.send_signal(signal.SIGSTOP)
        outcome = tool("records", second.directory)
        self.assertEqual((len(outcome.stdout.splitlines()), "may lack writes" in outcome.stderr), (6, True), outcome)

    def test_each_change_of_the_tool_goes_through_the_log_and_the_next_command_sees_it(self) -> None:
        first, second = nodes = self.cluster(2)

        def run(command: str, stdin: str = "", status: int = 0) -> str:
            words = [second.directory if word == "R2" else word for word in command.split()]
            outcome = tool(*words, "--format", "jsonl", stdin=stdin)
            self.assertEqual(outcome.returncode, status, outcome)
            return outcome.stdout

        run("append R2 --region eu --region ap", writes(range(1, 10)))
        run("append R2 --region eu", json.dumps({"key": "new", "value": "v"}))
        self.assertIn('"pauseReason":"moved"', run("region pause R2 ap --reason moved"))
        self.assertIn('"paused":true', run("region status R2 ap"))
        run("ack R2 --region eu --through 2")
        self.assertEqual(len(run("drain R2 --region eu --limit 3").splitlines()), 3)
        run("region limits R2 ap --entries 4 --overflow dropOldest --yes")
        run("replay R2 --region eu --once --exec cat")
        run("clock accept R2", status=1)
        self.assertIn('"promoted":"ap"', run("region fail R2 us --to ap --force --if-epoch 1"))
        self.assertEqual(first.get("/lead").json, {"actingPrimary": "ap", "epoch": 2})
        counters = "entries", "accepted", "acknowledged", "drained", "dropped"
        found = [[queue[name] for name in counters] for queue in map(first.queue, ("eu", "ap"))]
        self.assertEqual((found, len(digests(nodes))), ([[0, 10, 7, 3, 0], [4, 9, 0, 0, 5]], 1))
