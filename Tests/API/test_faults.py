"""A sample of the table of faults, which the seed selects. The long run has all of its rows."""

import concurrent.futures
import random

from fault_table import ROWS, play
from harness import SEED, THOROUGH_ALONE, ProgramTest

# Other tests and builds share the processors here. fault_table.py itself holds the rows to the promised 30 s.
DEADLINE_SECONDS = 60


def sample() -> list[str]:
    dice = random.Random(SEED)
    groups = [("leader", "follower"), ("etcd", "all"), ("local",)]
    return [dice.choice([row for row in ROWS if row.startswith(group)]) for group in groups]


class FaultTest(ProgramTest):
    def test_one_fault_costs_no_availability_and_is_named(self) -> None:
        self.require_namespaces()
        rows = ROWS if THOROUGH_ALONE else sample()
        with concurrent.futures.ThreadPoolExecutor(3) as pool:
            for row, result in zip(rows, pool.map(lambda row: play(row, DEADLINE_SECONDS), rows), strict=True):
                with self.subTest(row=row):
                    self.assertEqual(result.returncode, 0, result.stderr)
