"""Services and a proxy that follow the primary. Each script starts its own processes, and checks its own results."""

import subprocess
import sys
import unittest

from harness import PROGRAMS, ROOT, free_port


class LeadExampleTest(unittest.TestCase):
    def output(self, *command: object) -> str:
        outcome = subprocess.run([*map(str, command)], capture_output=True, text=True, check=False)
        self.assertEqual(outcome.returncode, 0, outcome.stdout + outcome.stderr)
        return outcome.stdout

    def test_a_service_in_python_has_each_order_once_while_replicas_with_tls_and_regions_are_killed(self) -> None:
        script = ROOT / "Examples/Replicas/run"
        self.assertIn("each once", self.output(sys.executable, script, PROGRAMS / "holdfast-node"))

    def test_a_service_in_three_regions_has_each_write_once_after_planned_moves(self) -> None:
        script, options = ROOT / "Tests/TestWorker/Leases/rounds.py", ["--moves", 3, "--rate", 100]
        self.assertIn("3 planned moves", self.output(sys.executable, script, PROGRAMS / "TestWorker", *options))

    def test_nginx_sends_requests_to_each_new_primary(self) -> None:
        output = self.output(ROOT / "Examples/Nginx/run", PROGRAMS / "holdfast", *(free_port() for _ in range(3)))
        self.assertEqual(output.splitlines(), [f"requests reach {region}" for region in ("us", "eu", "us")])
