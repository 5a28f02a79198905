"""A sample of operator histories. Tests/Histories/run plays any number of them."""

import subprocess
import sys
import unittest

from harness import ROOT, SEED, ProgramTest

sys.path.append(str(ROOT / "Tests/Histories"))

from actions import ACTIONS
from entries import Arrival, Queue, Write
from generator import generate
from history import Outcome
from inventory import UNCHANGING, routes, subcommands
from marks import Marks
from oracle import Deletion, Oracle, Requeue

OLD, NEW = Write(1, "a", "put", 8), Write(2, "a", "put", 8)


def sample(count: int) -> range:
    return range(SEED * 100 + 100, SEED * 100 + 100 + count)


def first_seed_with(actions: set[str]) -> int:
    """Any new action changes the steps of all seeds, so a fixed number would soon lose its purpose."""
    return next(
        seed for seed in range(10_000) if actions <= {step.action for step in generate("local", seed, 24).steps}
    )


class HistoryTest(ProgramTest):
    def play(self, setup: str, seeds: list[int]) -> None:
        self.require_namespaces()
        for seed in seeds:
            with self.subTest(seed=seed):
                command = [f"{ROOT}/Tests/Histories/run", f"--setup={setup}", f"--seed={seed}", "--shrink=0"]
                result = subprocess.run(command, capture_output=True, text=True, check=False)
                self.assertEqual(result.returncode, 0, result.stdout + result.stderr)

    def test_every_command_that_changes_something_has_an_action(self) -> None:
        commands = subcommands("holdfast") | subcommands("holdfast-node") | routes(self.local())
        self.assertEqual(commands - UNCHANGING, {name for name, action in ACTIONS.items() if action.is_command})
        self.assertEqual(UNCHANGING - commands, set())

    def test_a_local_node_keeps_its_promises(self) -> None:
        rollbacks = {"roll back a region", "roll back the store past a failover", "roll back a region and the store"}
        self.play("local", [first_seed_with(rollbacks), *sample(4)])

    def test_replicas_keep_their_promises(self) -> None:
        self.play("replicas", sample(1))


class OracleTest(unittest.TestCase):
    """Correct programs never make the oracle object, so these tests show that it still can."""

    def setUp(self) -> None:
        self.outcome = Outcome()
        self.oracle = Oracle(self.outcome)
        self.account = self.oracle.accounts["eu"]
        self.account.offered, self.account.owed = {OLD, NEW}, {OLD, NEW}

    def violations(self, *arrived: Write, queue: Queue | None = None) -> list[str]:
        arrivals = [Arrival(write, time=9, sent_at=8) for write in arrived]
        self.oracle.audit({"eu": queue or Queue()}, {"eu": arrivals}, lambda _: [])
        return list(self.outcome.violations)

    def test_a_repeated_delivery_is_allowed(self) -> None:
        self.assertEqual(self.violations(OLD, NEW, OLD), [])

    def test_a_loss_beyond_the_announced_one_is_found(self) -> None:
        self.account.notices.removed_count = 1
        self.assertEqual(self.violations(), ["acknowledged writes vanish"])

    def test_the_arrival_of_a_refused_write_is_found(self) -> None:
        self.account.offered.remove(NEW)
        self.assertEqual(self.violations(OLD, NEW), ["a write arrives that was refused or never sent"])

    def test_the_arrival_of_a_deleted_write_is_found(self) -> None:
        self.account.notices.deleted[OLD] = Deletion(1, "drop", has_warned=True)
        self.assertEqual(self.violations(OLD, NEW), ["a write arrives that drop reported as deleted"])

    def test_an_old_value_is_found_even_if_the_new_one_arrives_again(self) -> None:
        self.account.notices.requeues.append(Requeue("retry", "eu", has_warned=False))
        self.assertEqual(self.violations(NEW, OLD, NEW), ["retry takes a key back"])

    def test_a_warning_excuses_a_newer_write_that_had_left_the_queue(self) -> None:
        self.account.notices.requeues.append(Requeue("retry", "eu", has_warned=True))
        self.assertEqual(self.violations(NEW, OLD), [])

    def test_a_warning_does_not_excuse_a_newer_write_that_was_queued(self) -> None:
        self.account.queue = Queue({2: NEW}, {1: OLD})
        self.account.notices.requeues.append(Requeue("retry", "eu", has_warned=True))
        self.assertEqual(self.violations(queue=Queue({2: NEW, 3: OLD})), [])
        self.oracle.end_step()
        self.assertEqual(self.violations(NEW, OLD), ["retry takes a key back"])

    def test_only_the_older_write_may_be_dropped_as_replaced(self) -> None:
        self.account.notices.replaced_count = 1
        self.assertEqual(self.violations(OLD), ["a write is dropped as replaced, but none is newer"])

    def test_a_mark_that_nobody_has_cleared_is_missed(self) -> None:
        self.oracle.check_mark("eu", is_marked=True, has_log=False)
        self.oracle.check_mark("eu", is_marked=False, has_log=True)
        self.assertEqual(list(self.outcome.violations), ["a resync mark disappears"])


class MarksTest(unittest.TestCase):
    def setUp(self) -> None:
        self.outcome = Outcome()
        self.marks = Marks(self.outcome)
        self.marks.losses["eu"].lost = {NEW}

    def violations(self, content: set[Write], marked: set[str]) -> list[str]:
        self.marks.check_end({"eu": content}, marked)
        return list(self.outcome.violations)

    def test_a_region_that_lacks_a_lost_write_needs_a_mark(self) -> None:
        self.assertEqual(self.violations({OLD, NEW}, set()), [])
        self.assertEqual(self.violations({OLD}, {"eu"}), [])
        self.assertEqual(self.violations({OLD}, {"ap"}), ["a region lacks writes after going back, but has no mark"])

    def test_a_hidden_loss_does_not_excuse_a_later_one(self) -> None:
        self.marks.losses["eu"].hide()
        self.assertEqual(self.violations({OLD}, set()), [])
        self.marks.losses["eu"].lost.add(OLD)
        self.assertEqual(self.violations(set(), set()), ["a region lacks writes after going back, but has no mark"])

    def test_a_mark_is_new_again_after_it_was_cleared(self) -> None:
        found = [self.marks.new(marked) for marked in [{"eu"}, {"eu", "ap"}, {"ap"}, {"eu", "ap"}]]
        self.assertEqual(found, [{"eu"}, {"ap"}, set(), {"eu"}])
