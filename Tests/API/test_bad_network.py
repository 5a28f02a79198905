"""Replicas whose connections to etcd are cut, stalled and delayed. HOLDFAST_NETWORK_SECONDS sets the length."""

import os
import random
import subprocess
import sys
import time
from collections.abc import Callable

from endurance import usage
from harness import DEPLOYMENT, ROOT, SEED, Node, ProgramTest, etcd_command, free_port, until, writes

SECONDS = int(os.environ.get("HOLDFAST_NETWORK_SECONDS", "10"))
# The commands for a relay that begin a fault, and those that end it.
FAULTS: list[tuple[list[str], list[str]]] = [
    (["cut"], []),
    (["stall"], ["flow"]),
    (["delay 0.2"], ["delay 0"]),
    (["down"], ["up"]),
    (["refuse"], ["up"]),
    (["stall", "cut"], ["flow"]),
    ([], []),
]


def repeat(node: Node, method: str, path: str, body: object = "") -> None:
    until(lambda: node.ask(method, path, body).status == 200)


class BadNetworkTest(ProgramTest):
    def start_members(self) -> list[int]:
        """Starts three members of etcd, and returns their ports for clients."""
        peers = {f"m{number}": f"http://127.0.0.1:{free_port()}" for number in range(3)}
        ports, cluster = [free_port() for _ in peers], ",".join(map("=".join, peers.items()))
        # The members advertise a closed port, so that the replicas find no way around the relays.
        options = {"initial_cluster": cluster, "advertise_client_urls": f"http://127.0.0.1:{free_port()}"}
        for port, (name, peer) in zip(ports, peers.items(), strict=True):
            client = f"http://127.0.0.1:{port}"
            self.background(*etcd_command(self.directory / name, client, peer, name=name, **options))
        return ports

    def start_relay(self, port: int, target: int) -> Callable[[list[str]], None]:
        """Returns a function that makes the relay execute commands."""
        script = [sys.executable, ROOT / "Tests/TestSupport/Etcd/relay.py", str(port), str(target)]
        relay = self.enterContext(subprocess.Popen(script, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        self.addCleanup(relay.kill)
        self.assertEqual(int(relay.stdout.readline()), port)

        def tell(commands: list[str]) -> None:
            for command in commands:
                print(command, file=relay.stdin, flush=True)
                self.assertTrue(relay.stdout.readline())

        return tell

    def test_replicas_continue_after_each_fault_and_their_memory_does_not_grow(self) -> None:
        targets = {free_port(): target for target in self.start_members()}
        relays = [self.start_relay(port, target) for port, target in targets.items()]
        options = ["--etcd", ",".join(f"127.0.0.1:{port}" for port in targets), "--snapshot-every", 1_000_000]
        nodes = [self.local("--name", name, *options, name=name) for name in ("r1", "r2", "r3")]
        repeat(nodes[0], "POST", "/configure", DEPLOYMENT)
        dice, memory, slowest, end = random.Random(SEED + 1), [], 0.0, time.monotonic() + SECONDS
        while time.monotonic() < end:
            faults = [(tell, *dice.choice(FAULTS)) for tell in relays]
            for tell, beginning, _ in faults:
                tell(beginning)
            # This is the length of the fault, not a wait for a result.
            time.sleep(dice.uniform(0, 4))
            for tell, _, ending in faults:
                tell(ending)
            healed = time.monotonic()
            repeat(nodes[len(memory) % 3], "POST", "/append?region=eu", writes([len(memory) + 1], key="k"))
            # A replica answers this read after it has applied the write.
            for node in nodes:
                repeat(node, "GET", "/state")
            slowest = max(slowest, time.monotonic() - healed)
            memory.append([usage(node)["KiB"] for node in nodes])
        print(f"{len(memory)} rounds, the slowest recovery took {slowest:.2f} s, KiB: {memory[0]} to {memory[-1]}")
        self.assertEqual([node.queue("eu")["entries"] for node in nodes], [len(memory)] * 3)
        # Short runs still fill caches, and share the processors with other tests.
        if len(memory) > 100:
            self.assertLess(slowest, 2)
            for early, late in zip(memory[len(memory) // 4], memory[-1], strict=True):
                self.assertLess(late, early + 20 * 1024)
