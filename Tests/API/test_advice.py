"""A replica that needs help says what is wrong, and the command that it suggests repairs that."""

import json
import os
import re
import subprocess
from typing import Any
from unittest import mock

from harness import DEPLOYMENT, Node, ProgramTest, node_command, probe, until, writes

TWO_REGIONS = DEPLOYMENT | {"regions": ["us", "eu"]}
PARK_KEY = {"attemptsMax": 1, "exhausted": "parkKey"}


def run(command: str) -> str:
    """Runs a suggested command as an operator would, and returns its output."""
    return subprocess.check_output(command, shell=True, text=True, env=os.environ | {"no_proxy": "*"}, timeout=120)


class AdviceTest(ProgramTest):
    def status(self, node: Node, form: str) -> str:
        outcome = node_command("status", "--node", f"127.0.0.1:{node.port}", "--format", form)
        self.assertEqual(outcome.returncode, 0, outcome.stderr)
        return outcome.stdout

    def problems(self, node: Node) -> list[Any]:
        return json.loads(self.status(node, "json"))["problems"]

    def test_an_etcd_that_rejects_writes(self) -> None:
        node = self.replica()
        node.post("/configure", TWO_REGIONS)
        self.assertEqual(node.metrics()["holdfast_log_reachable"], 1)
        until(lambda: not self.problems(node))
        # The database is larger than this quota, so the next write raises the alarm.
        with mock.patch.dict(os.environ, ETCD_QUOTA_BACKEND_BYTES="8192"), self.etcd_outage():
            pass
        until(lambda: "NOSPACE" in node.ask("GET", "/ready?for=append").text)
        refused = node.ask("GET", "/ready?for=append")
        self.assertEqual((refused.status, refused.json["reason"]), (503, "logUnavailable"))
        # Reads still work, and no other replica would be better off, so clients stay.
        until(lambda: (ready := node.ask("GET", "/ready")).status == 200 and "NOSPACE" in ready.text)
        node.get("/state")
        problem = self.problems(node)[0]
        self.assertEqual((problem["kind"], node.metrics()["holdfast_log_reachable"]), ("logRejectsWrites", 0))
        until(lambda: "etcd takes no writes" in node.log)

        # The alarm outlasts a restart with a larger quota.
        with self.etcd_outage():
            pass
        self.etcdctl("get", "holdfast/head")
        until(lambda: "NOSPACE" in node.ask("GET", "/ready").text)
        run(problem["next"])
        until(lambda: probe(node.port, "/ready?for=append") == 200)
        # The size of the database is measured only from time to time.
        until(lambda: not self.problems(node))
        node.post("/append?region=eu", writes([1]))

    def test_a_silent_primary_that_returns_after_a_failover(self) -> None:
        node, waits = self.replica(), 'holdfast_awaits_readmission{region="us"}'
        node.post("/configure", TWO_REGIONS | {"suspectAfterMs": 1000})
        until(lambda: node.metrics()['holdfast_region_state{region="us",state="suspect"}'] == 1)
        names = 'holdfast_region_state{region="us",state="healthy"}', 'holdfast_acting_primary{region="us"}', waits
        self.assertEqual([*map(node.metrics().get, names)], [0, 1, 0])

        node.post("/configure", TWO_REGIONS)
        for region in ["us", "eu"] * 2:
            node.post(f"/heartbeat?region={region}")
        node.post("/fail?region=us")
        until(lambda: re.search("'eu'.*'us'.*epoch 2.* 0 queued, 0 dead letters.*POST /fail from 127.0.0.1", node.log))
        node.post("/heartbeat?region=us")
        until(lambda: node.metrics()[waits] == 1)
        # Under load, the queue of the old primary is never empty.
        node.post("/append?region=us", [{"key": f"k{n}", "value": "v"} for n in range(5)])
        self.assertEqual(node.metrics()['holdfast_queue_growth{region="us"}'], 5)
        (problem,) = (row for row in self.problems(node) if row["kind"] == "awaitsReadmission")
        self.assertRegex(problem["problem"], "^us .* 5 writes")
        self.assertNotIn('"error"', run(problem["next"]))
        queue = node.queue("us")
        self.assertEqual((queue["role"], queue["state"], node.metrics()[waits]), ("secondary", "healthy", 0))

    def test_a_failover_without_a_region_that_can_lead(self) -> None:
        node = self.replica()
        node.post("/configure", TWO_REGIONS | {"suspectAfterMs": 500})
        node.post("/append?region=eu", writes([1]))
        until(lambda: not node.get("/plan").json.get("successor"))
        plan, refused = node.get("/plan").json, node.ask("POST", "/fail?region=us")
        self.assertEqual([(row["region"], row["entries"]) for row in plan["regions"]], [("eu", 1), ("us", 0)])
        self.assertEqual((refused.status, refused.json["error"]["code"]), (409, "noSecondaryAvailable"))
        advice = "/heartbeat?region=eu"
        self.assertEqual([plan["next"], refused.json["error"]["next"]], [f"curl -d '' '{node.url}{advice}'"] * 2)
        # On a slow machine, the region may be suspected again before the failover.
        until(lambda: node.post(advice) and node.ask("POST", "/fail?region=us&epoch=1").status != 409)
        self.assertEqual(node.get("/state").json["actingPrimary"], "eu")

    def test_writes_that_a_region_refuses(self) -> None:
        receiver, position = self.receiver(), 'holdfast_replay_refused_position{region="eu"}'
        # The response has a terminal's escape sequence, and a line that looks like one of the node's own log.
        receiver.refusals = {"k2": "no\x1b[2J\ncritical", "bad": "no"}
        node = self.replica("--region", f"eu={receiver.url}")
        node.post("/configure", TWO_REGIONS)
        for number in 1, 2, 3:
            node.post("/append?region=eu", writes([number]))
        until(lambda: node.metrics().get(position) == 2 and "The region refused a write" in node.log)
        self.assertGreater(node.metrics()['holdfast_replay_failed_sends_total{region="eu",reason="refused"}'], 0)
        line = re.findall(".*The region refused a write.*", node.log)[0]
        for field in "region=eu", "position=2", "origin=us", "incarnation=1", "sequence=2":
            self.assertIn(f"holdfast.{field}", line)
        table = self.status(node, "table")
        self.assertRegex(table, r"eu .*position 2 \(us/1/2\).* 2 writes")
        self.assertIn(r"no\u{1b}[2J\u{a}critical", table)
        self.assertNotRegex(node.log + table, "\x1b|\ncritical")

        node.post("/replay?region=eu", PARK_KEY)
        until(lambda: node.queue("eu")["head"] == 4)
        letter = node.get("/dlq?region=eu").json
        self.assertEqual((letter["position"], letter["cause"], "valueBase64" in letter), (2, "attempts", False))
        self.assertEqual(node.get("/dlq?region=eu&position=2&values=utf8").json["value"], "v")
        self.assertEqual((node.queue("eu")["state"], node.metrics()[position]), ("healthy", 0))
        del receiver.refusals["k2"]
        retried = node.post("/dlq/retry?region=eu&position=2").json
        self.assertEqual((retried["retried"], retried["dead"]), (1, 0))
        until(lambda: node.queue("eu")["entries"] == 0)
        self.assertEqual([key for key, _ in receiver.received], ["k1", "k3", "k2"])

        node.post("/append?region=eu", writes([4, 5], key="bad"))
        until(lambda: node.queue("eu")["dead"] == 2)
        first = node.get("/dlq?region=eu&max=1").json["position"]
        # The key's other dead letter would park this one again, in another order.
        self.assertEqual(node.ask("POST", f"/dlq/retry?region=eu&position={first}").json["error"]["code"], "partOfKey")
        for selection in "", "&all=true&key=bad":
            self.assertEqual(node.ask("POST", f"/dlq/drop?region=eu{selection}").status, 400)
        self.assertEqual(node.post("/dlq/drop?region=eu&key=bad").json, {"region": "eu", "dropped": 2, "dead": 0})
        self.assertEqual(node.get("/dlq?region=eu").text, "")
