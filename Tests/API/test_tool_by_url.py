"""The tool gives the same results with the URL of a node as with its directory."""

import re
import shlex
import threading
from typing import Any

from harness import DEPLOYMENT, Node, ProgramTest, free_port, tool, writes
from test_released import parsed, split_input, steps

SCRIPT = """
info s | queues s | append s --region eu --region ap @1-6 | append s --region eu @6-8 | append s --region mars @1
append s --region eu --if-epoch 9 @9 | queues s | records s --values utf8 | records s --region eu --key k3
records s --region mars | get s --region eu --position 2 | get s --region eu --position 99
ack s --region eu --through 1 | ack s --region eu --through 99 | region replay s eu --attempts-max 1
region replay s eu | region replay s eu --rate 0 | PARK | dlq list s | dlq show s --region eu --position 3
dlq retry s --region eu --position 9 | dlq retry s --region eu --position 3 | dlq drop s --region eu --position 4
dlq drop s --region eu --position 4 --yes | lost s | region limits s
region limits s ap --entries 2 --overflow dropOldest | region limits s ap --entries 2 --overflow dropOldest --yes
append s --region us @11-19 | drop s --region us --key k13 | drop s --region us --key k13 --yes --reason wrong
park s --region us --from 5 --to 6 --yes | get s --region us --position 3 | get s --region us --origin us --sequence 15
stats s --region us --kind put | records s --region us | move s --region us --to-region eu --yes
dlq drop s --region us --all --yes | get s --region us --position 1 | region limits s --total-entries 100
region status s | region plan s | region pause s eu --reason moved
region resume s eu | region clear-resync s eu | region clear-resync s ap | region fail s eu | region fail s us --to ap
region readmit s us | region heartbeat s us | region readmit s us | region switchover s us | region lease s
region follow s --limit 1 | region add s sa | region remove s us | region remove s ap | region remove s sa
region failover s --suspect-after 2h | snapshot s | replication status s | clock accept s | lost s | history s
"""


class ToolByURLTest(ProgramTest):
    def run_script(self, node: Node, store: str) -> list[Any]:
        node.post("/configure", DEPLOYMENT)
        results = []
        for step in steps(SCRIPT):
            if step == "PARK":
                node.park("eu", 3)
                continue
            command, lines = split_input(step)
            outcome = tool(
                *[store if word == "s" else word for word in shlex.split(command)], "--format", "jsonl", stdin=lines
            )
            text = re.sub(rf"'?{re.escape(store)}(/replica/store-\d+)?'?", "STORE", outcome.stdout + outcome.stderr)
            text = re.sub(r"\d{4}-\d\d-\d\dT[\d:]{8}Z", "TIME", text)
            results.append((step, outcome.returncode, parsed(re.sub(r'"by":"[^"]*"', '"by":""', text))))
        return results

    def compare(self, first: Node, second: Node) -> None:
        for by_path, by_url in zip(self.run_script(first, str(first.directory)), self.run_script(second, second.url)):
            with self.subTest(by_path[0]):
                self.assertEqual(by_url, by_path)

    def test_local_store(self) -> None:
        self.compare(self.local(name="a"), self.local(name="b"))

    def test_replica(self) -> None:
        self.compare(self.replica("--prefix", "a/", name="a"), self.replica("--prefix", "b/", name="b"))

    def test_large_queue_in_use(self) -> None:
        node = self.local()
        node.post("/configure", DEPLOYMENT)
        lines = "".join(writes([n], value=f"{n**40}" * 20) for n in range(1, 3001))
        self.assertEqual(tool("append", node.url, "--region", "eu", "--region", "ap", stdin=lines).returncode, 0)
        done = threading.Event()

        def write() -> None:
            while not done.is_set():
                node.post("/append?region=ap", {"key": "k", "value": "v"})

        (writer := threading.Thread(target=write)).start()
        self.addCleanup(writer.join)
        self.addCleanup(done.set)
        by_path, by_url = (
            tool("records", store, "--region", "eu", "--values", "hex") for store in [node.directory, node.url]
        )
        self.assertTrue(by_url.stdout == by_path.stdout and by_url.stdout.count("\n") == 3000, by_url.stderr)
        dump = tool("dump", node.url + "/")
        self.assertEqual(tool("load", self.directory / "copy", stdin=dump.stdout).returncode, 0, dump.stderr)
        self.assertEqual(tool("queues", node.url, "--watch", "--limit", 1).returncode, 0)

    def test_refusals(self) -> None:
        node, away = self.local(), f"http://127.0.0.1:{free_port()}"
        for status, cause, *words in [
            (1, "no deployment", "queues", node.url),
            (75, "does not respond", "queues", away),
            (75, "does not respond", "region", "pause", away, "eu"),
            (78, "not that of a current holdfast-node", "queues", node.url + "/other"),
            (64, "HOLDFAST_TOKEN", "queues", node.url.replace("//", "//user:secret@")),
            (64, "not a URL", "check", node.url),
            (64, "not a URL", "drain", node.url, "--region", "eu"),
            (64, "not a URL", "init", node.url, "--local", "us", "--regions", "us"),
        ]:
            outcome = tool(*words)
            self.assertEqual((outcome.returncode, cause in outcome.stderr), (status, True), outcome.stderr)
            self.assertNotIn("secret", outcome.stderr)
