"""Runs seeded random operator histories against the real programs, and checks what users were promised.

A seed fixes the steps, but not their timing. The exit code is 1 if a history violates a promise.
"""

import argparse
import collections
import concurrent.futures
import dataclasses
import itertools
import json
import math
import pathlib
import sys
import threading
import time
from collections.abc import Iterator

from actions import ACTIONS
from generator import generate
from harness import SEED
from history import History, Outcome
from sandbox import play_in_sandbox
from shrinking import shrink


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="Tests/Histories/run", description=__doc__)
    parser.add_argument("--setup", choices=["local", "replicas"], default="local")
    parser.add_argument("--seed", type=int, default=SEED * 100_000 + 1, help="the first seed")
    parser.add_argument("--count", type=int, help="the number of seeds (default: 1, or no limit with --seconds)")
    parser.add_argument("--seconds", type=float, help="start no history after this time")
    parser.add_argument("--steps", type=int, default=24, help="the length of a history (default: 24)")
    parser.add_argument("--jobs", type=int, default=1, help="the number of histories that run at once")
    parser.add_argument("--shrink", type=float, default=120, help="seconds for shrinking each kind of violation")
    parser.add_argument("--keep", type=pathlib.Path, help="a directory for the failing histories and their traces")
    parser.add_argument("--replay", type=pathlib.Path, help="run a history that --keep has saved")
    return parser.parse_args()


def histories(options: argparse.Namespace) -> Iterator[History]:
    deadline = time.monotonic() + (options.seconds or math.inf)
    for seed in itertools.islice(itertools.count(options.seed), options.count or (None if options.seconds else 1)):
        if time.monotonic() > deadline:
            return
        if options.replay:
            yield History.decode(json.loads(options.replay.read_text()))
        else:
            yield generate(options.setup, seed, options.steps)


class Campaign:
    """Plays histories on several threads, and adds up their outcomes."""

    def __init__(self, options: argparse.Namespace) -> None:
        self._options, self._pending, self._lock = options, histories(options), threading.Lock()
        self._played = 0
        self._runs: collections.Counter[str] = collections.Counter()
        self._effects: collections.Counter[str] = collections.Counter()
        self._checked: collections.Counter[str] = collections.Counter()
        self._excused: collections.Counter[str] = collections.Counter()
        self.failing_seeds: dict[str, list[int]] = {}

    def run(self) -> None:
        with concurrent.futures.ThreadPoolExecutor(self._options.jobs) as pool:
            try:
                for job in [pool.submit(self._work) for _ in range(self._options.jobs)]:
                    job.result()
            finally:
                self._pending = iter([])
        print(f"\n{'command':<32}{'runs':>8}{'with effect':>14}")
        for name in sorted(name for name, action in ACTIONS.items() if action.is_command):
            print(f"{name:<32}{self._runs[name]:>8}{self._effects[name]:>14}")
        print(f"\n{'check':<32}{'runs':>8}{'excused':>14}")
        for name in sorted(self._checked):
            print(f"{name:<32}{self._checked[name]:>8}{self._excused[name]:>14}")
        failed = set(itertools.chain(*self.failing_seeds.values()))
        print(f"\n{len(failed)} of {self._played} histories failed.")
        for kind, seeds in self.failing_seeds.items():
            print(f"{kind}: seeds {sorted(seeds)}")

    def _next(self) -> History | None:
        with self._lock:
            return next(self._pending, None)

    def _work(self) -> None:
        while history := self._next():
            began = time.monotonic()
            outcome = play_in_sandbox(history)
            with self._lock:
                verdict = "; ".join(outcome.violations) or "ok"
                print(f"{history.setup} {history.seed} ({time.monotonic() - began:.1f} s): {verdict}", flush=True)
                self._played += 1
                self._runs.update(outcome.runs)
                self._effects.update(outcome.effects)
                self._checked.update(outcome.checked)
                self._excused.update(outcome.excused)
                new_kinds = [kind for kind in outcome.violations if kind not in self.failing_seeds]
                for kind in outcome.violations:
                    self.failing_seeds.setdefault(kind, []).append(history.seed)
            self._keep(history, outcome, "")
            for number, kind in enumerate(new_kinds, 1):
                short, result = shrink(history, outcome, kind, play_in_sandbox, self._options.shrink)
                if short != history:
                    self._keep(short, result, f"-shrunk-{number}")
                lines = [f"Seed {short.seed} in {len(short.steps)} steps:", *result.trace[: result.violations[kind]]]
                print("\n    ".join(lines), flush=True)

    def _keep(self, history: History, outcome: Outcome, suffix: str) -> None:
        if outcome.violations and self._options.keep:
            self._options.keep.mkdir(parents=True, exist_ok=True)
            path = self._options.keep / f"{history.setup}-{history.seed}{suffix}"
            path.with_suffix(".json").write_text(json.dumps(dataclasses.asdict(history), indent=2))
            path.with_suffix(".txt").write_text("\n".join(outcome.trace) + "\n")


if __name__ == "__main__":
    campaign = Campaign(parse_arguments())
    campaign.run()
    sys.exit(1 if campaign.failing_seeds else 0)
