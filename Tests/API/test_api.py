"""One suite for the HTTP API, which runs on a local store and on replicas."""

import json
import random

from harness import DEPLOYMENT, Node, ProgramTest, ask_socket, tool, until, writes

TOKEN = "operate-0123456789abcdef"


class LocalTest(ProgramTest):
    def node(self, *options: object) -> Node:
        return self.local(*options)

    def configured(self, *options: object) -> Node:
        node = self.node(*options)
        node.post("/configure", DEPLOYMENT)
        return node

    def assert_refused(self, node: Node, method: str, path: str, status: int, code: str, body: object = "") -> None:
        response = node.ask(method, path, body)
        self.assertEqual((response.status, response.json["error"]["code"]), (status, code), path)

    def test_waits_for_a_deployment(self) -> None:
        node = self.node()
        self.assertEqual(node.ask("GET", "/ready").json["reason"], "notConfigured")
        self.assert_refused(node, "POST", "/append?region=eu", 409, "notConfigured", writes([1]))
        self.assert_refused(node, "POST", "/configure", 400, "invalidConfiguration", {"local": "us", "regions": ["eu"]})
        self.assertIn("no deployment", node.problems())
        self.assertEqual(node.post("/configure", DEPLOYMENT).json, {"epoch": 1, "actingPrimary": "us", "events": []})
        self.assertEqual((node.get("/ready").json["ready"], node.problems()), (True, ""))

    def test_delivers_in_order_through_an_outage_and_a_kill(self) -> None:
        receiver = self.receiver()
        receiver.status = 503
        node = self.configured("--region", f"eu={receiver.url}")
        node.post("/replay?region=eu", {"backoffBaseMs": 10, "backoffMaxMs": 10})
        node.post("/append?region=eu", writes(range(1, 301)))
        until(lambda: "answered 503" in node.problems())
        self.assertIn('problem="sendsFail"} 1', node.get("/metrics").text)
        for store in node.directory, node.url:
            self.assertIn("answered 503", tool("doctor", store).stdout)
        node.stop()
        receiver.status = 200
        node.start()
        until(lambda: node.queue("eu")["acknowledged"] == 300)
        self.assertEqual([key for key, _ in receiver.received], [f"k{n}" for n in range(1, 301)])

    def test_pages_through_a_queue(self) -> None:
        node = self.configured()
        node.post("/append?region=eu", writes(range(1, 1001), value="v" * 3000))
        node.post("/acknowledge?region=eu&through=10")
        self.assertEqual(node.metrics()['holdfast_acknowledged_writes_total{region="eu"}'], 10)
        positions = [0]
        while page := node.get(f"/batches?region=eu&max=999&from={positions[-1] + 1}").lines:
            self.assertLess(len(page), 400)
            positions += [entry["position"] for entry in page]
        self.assertEqual(positions[1:], list(range(11, 1001)))
        found = [[row["position"] for row in node.get(f"/batches?region=eu&key={k}").lines] for k in ["k990", "k3"]]
        self.assertEqual(found, [[990], []])

    def test_the_plan_of_a_byte_limit_names_what_it_drops(self) -> None:
        node = self.configured()
        # Hexadecimal text compresses by half, so stored and raw bytes differ.
        values = random.Random(1)
        for first in range(1, 400, 20):
            lines = [writes([n], value=values.randbytes(500).hex()) for n in range(first, first + 20)]
            node.post("/append?region=eu", "".join(lines))
        node.post("/acknowledge?region=eu&through=7")
        limit = ["region", "limits", node.url, "--region", "eu", "--bytes", 50_000, "--overflow", "dropOldest"]
        planned = sum(drop["entries"] for drop in json.loads(tool(*limit).stdout)["plan"]["drops"])
        self.assertEqual(tool(*limit, "--yes").returncode, 0)
        self.assertIn(f'holdfast_dropped_writes_total{{region="eu"}} {planned}\n', node.get("/metrics").text)

    def test_limits_and_their_counters(self) -> None:
        node = self.configured()
        node.post("/limits?region=eu", {"entries": 2, "ageMs": 3_600_000})
        limits = node.post("/limits?region=eu", {"overflow": "dropOldest", "ageMs": None}).json
        self.assertEqual([limits, node.get("/limits?region=eu").json], [{"entries": 2, "overflow": "dropOldest"}] * 2)
        self.assertEqual(node.post("/limits", {"bytes": 1 << 30}).json, {"bytes": 1 << 30})
        self.assert_refused(node, "POST", "/limits?region=eu", 400, "badRequest", {"entrys": 1})
        for number in range(1, 6):
            node.post("/append?region=eu", writes([number]))
        metrics = node.get("/metrics").text
        self.assertIn('holdfast_dropped_writes_total{region="eu"} 3\n', metrics)
        self.assertIn('holdfast_lost_writes_total{region="eu",reason="damaged"} 0\n', metrics)

    def test_a_request_changes_only_the_settings_that_it_names(self) -> None:
        node, named = self.node(), DEPLOYMENT | {"automaticFailover": True, "detectorPauseAfterMs": 7_200_000}
        node.post("/configure", named | {"regions": ["us", "eu"], "entriesMax": 5})
        node.post("/configure", {"regions": ["us", "eu", "ap"], "bytesMax": 1_000_000})
        settings = node.get("/configuration").json
        self.assertEqual(settings, named | {"tiers": [], "historyCapacity": 256})
        self.assert_refused(node, "POST", "/append?region=eu", 507, "full", writes(range(1, 7)))
        # A response is a valid request, which changes nothing.
        self.assertEqual(node.post("/configure", settings).json["events"], [])
        self.assertEqual(node.metrics()["holdfast_automatic_failover"], 1)

        path, kept = "/replay?region=eu", {"timeoutMs": 2000, "attemptsMax": 3}
        expected = node.get(path).json | kept | {"exhausted": "park"}
        self.assertEqual(expected["batchBytes"], 1 << 20)
        node.post(path, kept | {"rate": 500})
        self.assertEqual(node.post(path, {"rate": None, "exhausted": "park"}).json, expected)
        for body in (
            "",
            [],
            {"attemptsMax": 0},
            '{"batchEntries":1e9}',
            {"timeoutMs": "soon"},
            {"backoffBaseMs": 60_000},
        ):
            self.assertEqual(node.ask("POST", path, body).status, 400, body)
        self.assert_refused(node, "POST", "/replay?region=mars", 404, "unknownRegion", {})
        self.assertEqual([node.get(path).json, node.post(path, expected).json], [expected] * 2)

    def test_a_timed_pause_ends(self) -> None:
        receiver = self.receiver()
        node = self.configured("--region", f"eu={receiver.url}")
        self.assert_refused(node, "POST", "/pause?region=eu&untilMs=1", 400, "badRequest")
        self.assertEqual(node.post("/pause?region=eu&forMs=300").json["events"][0]["event"], "paused")
        node.post("/append?region=eu", writes([1]))
        until(lambda: receiver.received)

    def test_every_change_checks_the_epoch(self) -> None:
        node = self.configured()
        node.post("/append?region=ap", writes([1, 2]))
        node.park("ap", 1)
        node.post("/fail?region=us&to=eu")
        before = node.get("/state").json["regions"]
        required = {"region": "ap", "through": "2"}
        checked = set()
        for path, methods in node.get("/openapi.json").json["paths"].items():
            names = [parameter["name"] for parameter in methods.get("post", {}).get("parameters", [])]
            query = "".join(f"&{name}={value}" for name, value in (required | {"all": "true"}).items() if name in names)
            query += "&position=2" if path == "/remove" else ""
            body = writes([3]) if path == "/append" else "{}"
            if "epoch" in names:
                self.assert_refused(node, "POST", f"{path}?epoch=1{query}", 409, "staleEpoch", body)
                checked.add(path[1:])
        # The routes come from the specification, so one that lost its parameter there would escape the loop.
        self.assertLessEqual(
            {"drain", "pause", "resume", "heartbeat", "clear-resync", "fail", "switchover", "readmit"}, checked
        )
        self.assert_refused(node, "POST", "/readmit?region=us&force=yes", 400, "badRequest")
        self.assertEqual(node.get("/state").json["regions"], before)

    def test_a_stale_retry_is_refused_on_every_surface(self) -> None:
        node = self.configured()
        node.post("/append?region=eu", writes([1, 2], key="same"))
        node.park("eu", 1)
        self.assert_refused(node, "POST", "/dlq/retry?region=eu&all=true", 409, "replaced")
        # The check does not depend on whether the client's hello names the store, as that of the tool does.
        store_id = json.loads(ask_socket(node.socket_directory).removeprefix("ok "))["store"]
        for hello in {"version": 1}, {"version": 1, "store": store_id}:
            messages = f"hello {json.dumps(hello)}", 'retry-dead {"region":"eu","all":true}'
            self.assertIn('"replaced"', ask_socket(node.socket_directory, *messages))
        for store in node.directory, node.url:
            self.assertEqual(tool("dlq", "retry", store, "--region", "eu", "--all").returncode, 1)
        self.assertEqual(tool("dlq", "retry", node.url, "--region", "eu", "--all", "--force").returncode, 0)
        self.assertEqual(node.queue("eu")["entries"], 2)

    def test_regions_change_on_every_surface(self) -> None:
        node = self.configured()
        node.post("/configure", {"add": ["a"]})
        ask_socket(node.socket_directory, 'configure {"add":["b"],"remove":["ap"]}')
        tool("region", "add", node.directory, "c")
        tool("region", "add", node.url, "d")
        node.post("/append?region=d", writes([1]))
        self.assertIn("--yes", tool("region", "remove", node.url, "d").stdout)
        self.assertEqual(node.ask("POST", "/configure", {"remove": ["d"]}).status, 409)
        self.assertEqual(node.get("/configuration").json["regions"], ["us", "eu", "a", "b", "c", "d"])
        self.assertEqual(tool("region", "remove", node.url, "d", "--yes").returncode, 0)
        self.assertIn('"removed"', tool("lost", node.url).stdout)
        tool("region", "failover", node.url, "--tiers", "us;a,b", "--automatic", "on")
        configuration = node.get("/configuration").json
        self.assertEqual((configuration["tiers"], configuration["automaticFailover"]), ([["us"], ["a", "b"]], True))

    def test_the_history_names_the_caller_and_the_reason(self) -> None:
        (tokens := self.directory / "tokens").write_text(f"operate {TOKEN} name=on-call\n")
        node = self.node("--http-tokens", tokens)
        node.token = TOKEN
        node.post("/configure", DEPLOYMENT)
        node.post("/fail?region=us&to=eu&reason=disk+%22full%22%0A")
        self.assertEqual(tool("region", "switchover", node.url, "ap").returncode, 77)
        self.assertEqual(
            tool("region", "switchover", node.url, "ap", "--reason", "ü", HOLDFAST_TOKEN=TOKEN).returncode, 0
        )
        node.stop()
        node.start()
        causes = [(event["by"], event["reason"]) for event in node.get("/history").lines if "by" in event]
        callers = [f"on-call, POST /{route} from 127.0.0.1" for route in ["fail", "control"]]
        self.assertEqual(causes, list(zip(callers, ['disk "full"\n', "ü"])))

    def test_fails_over_a_silent_primary(self) -> None:
        receiver = self.receiver()
        # The primary's receiver answers probes, which does not show that the region serves clients.
        node = self.configured("--region", f"eu={receiver.url}", "--region", f"us={receiver.url}")
        node.post("/configure", {"suspectAfterMs": 1000, "automaticFailover": True, "remove": ["ap"]})
        self.assertEqual(node.get("/lead?after=1").json, {"actingPrimary": "eu", "epoch": 2})
        self.assertEqual(
            [event["by"] for event in node.get("/history").lines if "by" in event], ["the failure detector"]
        )
        until(lambda: 'holdfast_failovers_total{reason="automatic"} 1' in node.get("/metrics").text)

    def test_the_configuration_file_is_reloaded(self) -> None:
        first, second, path = self.receiver(), self.receiver(), self.directory / "node.toml"
        path.write_text(f'[regions.eu]\nurl = "{first.url}"\nheaders = {{ Authorization = "one" }}\n')
        node = self.configured("--config", path)
        for invalid, cause in [
            ('[regions.eu]\nurl = "secret', "line 2"),
            (f'[regions.eu]\nuri = "{second.url}"', "'url'"),
        ]:
            path.write_text(invalid)
            until(lambda cause=cause: cause in node.problems())
            self.assertNotIn("secret", node.problems())
        node.post("/append?region=eu", writes([1]))
        until(lambda: node.queue("eu")["acknowledged"] == 1)
        (self.directory / "headers").write_text("Authorization: two\n")
        table = f'url = "{second.url}"\r\nheaders-file = "headers"\r\n'
        path.write_bytes(f"\ufeff[regions.eu]\r\n{table}[regions.ap]\r\n{table}".encode())
        node.post("/append?region=ap", writes([2]))
        until(lambda: node.queue("ap")["acknowledged"] == 1)
        first.status = 503
        node.post("/append?region=eu", writes([3]))
        until(lambda: node.queue("eu")["acknowledged"] == 2)
        self.assertEqual((first.received, second.received), ([("k1", "one")], [("k2", "two"), ("k3", "two")]))
        self.assertEqual(node.problems(), "")


class ReplicaTest(LocalTest):
    def node(self, *options: object) -> Node:
        return self.replica(*options)

    def test_every_replica_has_the_cause_of_a_failover(self) -> None:
        first, second = self.configured(), self.replica(name="r2")
        first.post("/fail?region=us&reason=drill")
        self.assertEqual(second.get("/history").lines[-1]["reason"], "drill")
        check = first.post("/check-digest").json
        self.assertEqual(second.get(f"/digest?index={check['index']}").json["digest"], check["digest"])

    def test_an_invalid_request_changes_nothing(self) -> None:
        node, unnumbered = self.configured(), '{"key":"k","value":"v"}'
        for status, method, path, body in [
            (400, "POST", "/append", writes([1])),
            (404, "POST", "/append?region=mars", writes([1])),
            (400, "POST", "/append?region=eu", {}),
            (400, "POST", "/append?region=eu", {"origin": "us", "incarnation": 1, "sequence": 1, "key": "k"}),
            (400, "POST", "/append?region=eu", unnumbered + writes([1])),
            (400, "POST", "/acknowledge?region=eu&through=9", ""),
            (400, "POST", "/configure", "{]"),
            (400, "GET", "/snapshots/..", ""),
            (404, "GET", "/snapshots/%2e%2e%2freplica%2fCURRENT", ""),
        ]:
            self.assertEqual(node.ask(method, path, body).status, status, (path, body))
        self.assertEqual(node.queue("eu")["next"], 1)
