"""A node can deliver to the /append of another queue, but never in a circle, which would delete the writes."""

import itertools
import json
import os
from unittest import mock

from harness import DEPLOYMENT, PROGRAMS, Node, ProgramTest, ask_socket, tool, until, writes
from reverse_proxy import ReverseProxy


class ForwardingTest(ProgramTest):
    def setUp(self) -> None:
        super().setUp()
        self.enterContext(mock.patch.dict(os.environ, no_proxy="*"))

    def forwarder(self, name: str, path: str = "/append?region=eu") -> tuple[Node, ReverseProxy]:
        """Starts a node that delivers eu through a proxy, whose upstream the test chooses."""
        proxy = self.enterContext(ReverseProxy())
        return self.configured(self.local("--region", f"eu={proxy.url}{path}", name=name)), proxy

    def configured(self, node: Node) -> Node:
        node.post("/configure", DEPLOYMENT)
        # Any attempt that is counted against an entry makes it a dead letter.
        node.post("/replay?region=eu", {"attemptsMax": 1, "exhausted": "park", "backoffBaseMs": 20, "backoffMaxMs": 50})
        return node

    def assert_keeps_writes(self, node: Node, cause: str) -> None:
        until(lambda: cause in node.problems() or node.queue("eu")["entries"] < 5)
        self.assertEqual(node.queue("eu")["entries"], 5)

    def test_writes_do_not_enter_a_loop_and_arrive_once_it_is_opened(self) -> None:
        for length in (1, 2, 3):
            with self.subTest(length):
                ring, receiver = [self.forwarder(f"{length}-{n}") for n in range(length)], self.receiver()
                for index, (node, _) in enumerate(ring):
                    ring[index - 1][1].upstream = node.port
                ring[0][0].post("/append?region=eu", writes(range(1, 6)))
                self.assert_keeps_writes(ring[0][0], "loop")
                ring[-1][1].upstream = receiver.server_port
                until(lambda received=receiver.received: len(set(received)) >= 5)
                # Delivery is at least once, so a write may arrive again, but not after a later one.
                keys = [key for key, _ in receiver.received]
                self.assertEqual([key for key, _ in itertools.groupby(keys)], [f"k{n}" for n in range(1, 6)])

    def test_the_boundaries_of_appends_pass_through_nodes_exports_and_dumps(self) -> None:
        def ends(store: str) -> list[str]:
            lines = tool("records", store, "--region", "eu", "--format", "jsonl").stdout.splitlines()
            return [entry["key"] for entry in map(json.loads, lines) if not entry.get("continues")]

        hub, (edge, proxy) = self.configured(self.local(name="hub")), self.forwarder("edge")
        proxy.upstream = hub.port
        edge.post("/replay?region=eu", {"receipts": "required"})
        edge.post("/append?region=eu", writes(range(1, 4)))
        until(lambda: hub.queue("eu")["entries"] == 3)
        lines = [{"key": f"k{n}", "value": "v"} | ({"continues": True} if n == 5 else {}) for n in range(4, 8)]
        edge.post("/append?region=eu", lines)
        until(lambda: hub.queue("eu")["entries"] == 7 and edge.queue("eu")["entries"] == 0)
        self.assertEqual(len(hub.get("/batches?region=eu&max=5").text.splitlines()), 4)
        dump, export, loaded, fresh = (self.directory / name for name in ("dump", "export", "loaded", "fresh"))
        dump.write_text(tool("dump", hub.url).stdout)
        tool("load", str(loaded), str(dump)).check_returncode()
        export.write_text(tool("records", hub.url, "--region", "eu", "--format", "jsonl", "--values", "base64").stdout)
        tool("init", str(fresh), "--local", "us", "--regions", "us,eu").check_returncode()
        tool("append", str(fresh), str(export), "--region", "eu", "--batch", "2").check_returncode()
        for store in hub.url, str(loaded), str(fresh):
            self.assertEqual(ends(store), ["k3", "k4", "k6", "k7"])

    def test_moved_writes_do_not_return_as_duplicates(self) -> None:
        hub, (edge, proxy) = self.configured(self.local(name="hub")), self.forwarder("edge")
        proxy.upstream = hub.port
        hub.post("/append?region=eu", writes(range(1, 6)))
        export = hub.get("/batches?region=eu").text
        tool("move", hub.url, "--region", "eu", "--to-store", edge.url, "--yes").check_returncode()
        self.assert_keeps_writes(edge, "loop")
        # A forwarder that does not send Holdfast-Via is recognised by the positions in its batch.
        self.assertEqual(hub.ask("POST", "/append?region=eu", export).status, 508)
        tool(
            "move", edge.url, "--region", "eu", "--to-store", hub.url, "--as-new", "--force", "--yes"
        ).check_returncode()
        self.assertEqual((hub.queue("eu")["entries"], edge.queue("eu")["entries"]), (5, 0))

    def test_a_store_refuses_its_own_writes_from_any_other_store(self) -> None:
        def deliver(source: object, command: str) -> int:
            return tool("replay", source, "--region", "eu", "--once", "--exec", command).returncode

        local, replica = self.configured(self.local()), self.configured(self.replica())
        append = f"{PROGRAMS}/holdfast append --region eu"
        for node in local, replica:
            spare = self.directory / f"spare-{node.port}"
            tool("init", spare, "--local", "us", "--regions", "us,eu").check_returncode()
            tool("region", "replay", spare, "eu", "--attempts-max", 1, "--exhausted", "halt").check_returncode()
            node.post("/append?region=eu", [{"key": f"k{n}", "value": "v"} for n in range(5)])
            batch = node.get("/batches?region=eu").text
            # The spare has not numbered the writes, so it takes them any number of times.
            for _ in range(2):
                tool("append", spare, "--region", "eu", stdin=batch).check_returncode()
            self.assertEqual(deliver(node.socket_directory, f"{append} {spare}"), 0)
            for prefix, place in itertools.product(("", "env -u HOLDFAST_VIA"), (node.socket_directory, node.url)):
                with self.subTest(prefix=prefix, place=place):
                    command = f"TMPDIR={self.directory} {prefix} {append} {place} --format json 2>{spare}.error"
                    self.assertEqual(deliver(spare, command), 1)
                    self.assertIn("deliveryLoop", spare.with_suffix(".error").read_text())
                    tool("region", "resume", spare, "eu").check_returncode()
            response = node.ask("POST", "/append?region=eu", batch)
            self.assertEqual((response.status, "--as-new" in response.text), (508, True))
            self.assertEqual(deliver(spare, f"{append} {node.url} --as-new --force"), 0)
            self.assertEqual(node.queue("eu")["entries"], 5)

    def test_retries_with_a_stores_own_identities_are_no_loop(self) -> None:
        for node in self.configured(self.local()), self.configured(self.replica()):
            node.post("/append?region=eu", {"key": "k", "value": "v"})
            batch, export = node.get("/batches?region=eu"), self.directory / "export"
            export.write_text(batch.text)
            write = {name: batch.lines[0][name] for name in ("origin", "incarnation", "sequence", "key")}
            self.assertEqual(node.post("/append?region=eu", write | {"value": "v"}).json[0]["accepted"], 0)
            tool("append", node.url, export, "--region", "eu").check_returncode()
            # A queue that has not had the write takes it.
            command = f"{PROGRAMS}/holdfast append {node.url} --region ap"
            tool("replay", node.socket_directory, "--region", "eu", "--once", "--exec", command).check_returncode()
            self.assertEqual((node.queue("eu")["entries"], node.queue("ap")["entries"]), (0, 1))
            self.assertEqual(node.ask("POST", "/append?region=eu", node.get("/batches?region=ap").text).status, 508)

    def test_a_store_refuses_returned_writes_after_a_move_or_a_migration(self) -> None:
        def hop(source: str, target: str) -> int:
            command = f"{PROGRAMS}/holdfast append {self.directory / target} --region eu"
            return tool("replay", self.directory / source, *eu, "--once", "--exec", command).returncode

        eu, write = ("--region", "eu"), '{"key":"k","value":"v"}'
        for name in "first", "moved", "old", "spare":
            tool("init", self.directory / name, "--local", "us", "--regions", "us,eu").check_returncode()
        tool("region", "replay", self.directory / "spare", "eu", "--attempts-max", 1).check_returncode()
        for name in "first", "old":
            tool("append", self.directory / name, *eu, stdin=write).check_returncode()
        tool("move", self.directory / "first", *eu, "--to-store", self.directory / "moved", "--as-new", "--yes")
        self.assertEqual((hop("moved", "spare"), hop("spare", "moved")), (0, 1))
        tool("ack", self.directory / "spare", *eu, "--through", 1).check_returncode()
        tool("region", "resume", self.directory / "spare", "eu").check_returncode()
        self.assertEqual(hop("old", "spare"), 0)
        tool("restore", self.directory / "old", "--to", self.directory / "new", "--up-to-date", "--yes")
        self.assertEqual(hop("spare", "new"), 1)
        self.assertIn("began in this store", tool("doctor", self.directory / "spare").stdout)

    def test_a_request_may_repeat_a_write_in_another_append(self) -> None:
        first, second = map(json.loads, writes([1, 2]).splitlines())
        lines = "".join(json.dumps(write) + "\n" for write in (first | {"continues": True}, second, first))
        for node in self.configured(self.local()), self.configured(self.replica()):
            node.post("/append?region=eu", lines)
            ask_socket(node.socket_directory, 'append {"regions":["ap"]}\n' + lines)
            self.assertEqual((node.queue("eu")["entries"], node.queue("ap")["entries"]), (2, 2))

    def test_a_loop_that_closes_after_its_nodes_were_checked_loses_nothing(self) -> None:
        (a, from_a), (b, from_b) = self.forwarder("a"), self.forwarder("b")
        # Each direction works once while the other one is down.
        from_b.upstream = a.port
        b.post("/append?region=eu", writes([9]))
        until(lambda: b.queue("eu")["entries"] == 0)
        a.post("/remove?region=eu&position=1")
        a.post("/pause?region=eu")
        b.post("/pause?region=eu")
        a.post("/append?region=eu", writes(range(1, 6)))
        from_b.upstream, from_a.upstream = None, b.port
        a.post("/resume?region=eu")
        until(lambda: a.queue("eu")["entries"] == 0)
        from_b.upstream = a.port
        b.post("/resume?region=eu")
        self.assert_keeps_writes(b, "loop")

    def test_replicas_are_one_deployment(self) -> None:
        proxy = self.enterContext(ReverseProxy())
        nodes = [self.replica("--region", f"eu={proxy.url}/append?region=eu", name=name) for name in ("r1", "r2")]
        self.configured(nodes[0]).post("/append?region=eu", writes(range(1, 6)))
        for node in nodes:
            proxy.upstream = node.port
            until(lambda port=node.port: (port, 508) in proxy.statuses or nodes[0].queue("eu")["entries"] < 5)
            self.assertEqual(node.queue("eu")["entries"], 5)

    def test_the_tool_does_not_deliver_a_queue_to_itself(self) -> None:
        node = self.configured(self.local())
        node.post("/append?region=eu", writes(range(1, 6)))
        url = f"{node.url}/append?region=ap&region=eu"
        outcome = tool("replay", node.directory, "--region", "eu", "--once", "--give-up-after", "1s", "--post", url)
        self.assertNotEqual(outcome.returncode, 0)
        self.assertEqual((node.queue("eu")["entries"], node.queue("ap")["entries"]), (5, 0))

    def test_a_route_that_ignores_its_body_takes_no_delivery(self) -> None:
        node, proxy = self.forwarder("a", "/heartbeat?region=eu")
        proxy.upstream = node.port
        node.post("/append?region=eu", writes(range(1, 6)))
        self.assert_keeps_writes(node, "takes no deliveries")

    def test_forwarding_to_another_queue_works_also_for_duplicates(self) -> None:
        node, proxy = self.forwarder("a", "/append?region=ap")
        proxy.upstream = node.port
        node.post("/append?region=ap", writes([1, 2]))
        node.post("/append?region=eu", writes(range(1, 6)))
        until(lambda: node.queue("eu")["entries"] == 0)
        self.assertEqual(node.queue("ap")["entries"], 5)
