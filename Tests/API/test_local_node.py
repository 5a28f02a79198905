"""What only a node with a local store does."""

import contextlib
import http.client
import itertools
import json
import os
import random
import signal
import subprocess
import sys
import threading

from harness import DEPLOYMENT, PROGRAMS, ROOT, SEED, Node, ProgramTest, free_port, tool, until, writes


class LocalNodeTest(ProgramTest):
    def refusal(self, name: str, *options: str) -> tuple[int, str]:
        command = [PROGRAMS / "holdfast-node", self.directory / name, "--listen", f"127.0.0.1:{free_port()}", *options]
        outcome = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        return outcome.returncode, outcome.stderr

    def test_serves_a_store_of_the_tool_and_leaves_it_closed(self) -> None:
        for name in "before", "after":
            node = self.local(name=name) if name == "after" else None
            tool("init", self.directory / name, "--local", "us", "--regions", "us,eu")
            tool("append", self.directory / name, "--region", "eu", stdin=writes([1, 2]))
            node = node or self.local(name=name)
            until(lambda node=node: node.ask("GET", "/ready").status == 200)
            self.assertEqual(node.queue("eu")["entries"], 2)
            self.assertEqual(self.refusal(name)[0], 75)
            self.assertEqual(node.stop(signal.SIGTERM), 0)
            self.assertEqual(tool("check", node.directory, "--level", "deep").returncode, 0)

    def test_never_puts_a_new_store_in_the_place_of_another(self) -> None:
        self.replica().stop()
        self.assertIn("belongs to a replica", self.refusal("r1")[1])
        tool("init", self.directory / "store", "--local", "us", "--regions", "us,eu")
        self.assertIn(
            "has a local store", self.refusal("store", "--name", "r", "--etcd", f"127.0.0.1:{free_port()}")[1]
        )
        (self.directory / "store/data.mdb").unlink()
        self.assertEqual(self.refusal("store")[0], 66)

    def test_the_cause_of_a_failover_survives_every_copy(self) -> None:
        with contextlib.chdir(self.directory):
            tool("init", "s", "--local", "us", "--regions", "us,eu")
            tool("region", "fail", "s", "us", "--reason", "drill")
            tool("load", "loaded", stdin=tool("dump", "s").stdout)
            tool("compact", "s", "--to", "compacted")
            tool("recover", "s", "--to", "recovered")
            tool("backup", "s", "--to", "backup")
            for name in "s", "loaded", "compacted", "recovered", "backup":
                self.assertIn('"by":"the tool","reason":"drill"', tool("history", name).stdout, name)

    def append_until_killed(self, node: Node, client: int, numbers: itertools.count, acknowledged: list[str]) -> None:
        with contextlib.suppress(OSError, http.client.HTTPException):
            for number in numbers:
                key = f"{client}-{number}"
                node.post("/append?region=eu", {"key": key, "value": key * (1 + number % 500)})
                acknowledged.append(key)

    def test_loses_no_acknowledged_write_to_sigkill(self) -> None:
        receiver, acknowledged, dice = self.receiver(), [], random.Random(SEED + 52)
        node = self.local("--region", f"eu={receiver.url}")
        node.post("/configure", DEPLOYMENT)
        counters = [itertools.count() for _ in range(8)]
        for _ in range(int(os.environ.get("HOLDFAST_KILL_ROUNDS", "20"))):
            target = len(acknowledged) + dice.randrange(1, 60)
            clients = [
                threading.Thread(target=self.append_until_killed, args=[node, client, numbers, acknowledged])
                for client, numbers in enumerate(counters)
            ]
            for client in clients:
                client.start()
            until(lambda target=target: len(acknowledged) >= target)
            node.stop()
            for client in clients:
                client.join()
            node.start()
        until(lambda: node.queue("eu")["entries"] == 0)
        received = list(dict.fromkeys(key for key, _ in receiver.received))
        self.assertEqual(set(acknowledged) - set(received), set())
        for client in range(8):
            numbers = [int(key.split("-")[1]) for key in received if key.startswith(f"{client}-")]
            self.assertEqual(numbers, sorted(numbers))
        self.assertEqual(node.queue("eu")["accepted"], len(received))
        node.stop()
        self.assertEqual(tool("check", node.directory, "--level", "deep").returncode, 0)

    def test_the_python_example(self) -> None:
        port = free_port()
        (headers := self.directory / "headers").write_text("Authorization: Bearer secret")
        node = self.local("--region", f"eu=http://127.0.0.1:{port}/writes", f"--region-headers=eu={headers}")
        node.post("/configure", DEPLOYMENT)
        command = [
            "env",
            "RECEIVER_TOKEN=secret",
            sys.executable,
            ROOT / "Examples/Python/service.py",
            node.url,
            str(port),
        ]
        outcome = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True)
        self.assertEqual(json.loads(outcome.stdout.splitlines()[-1]), {"user:7": "green"})
