"""Reduces a failing history by delta debugging."""

import dataclasses
import time
from collections.abc import Callable

from history import History, Outcome, Step


def shrink(
    history: History, outcome: Outcome, kind: str, play: Callable[[History], Outcome], seconds: float
) -> tuple[History, Outcome]:
    """Removes ever shorter runs of steps, and then twists, as long as a violation of that kind remains."""
    deadline = time.monotonic() + seconds

    def attempt(steps: list[Step]) -> None:
        nonlocal history, outcome
        candidate = dataclasses.replace(history, steps=steps)
        if time.monotonic() < deadline and kind in (result := play(candidate)).violations:
            history, outcome = candidate, result

    size = len(history.steps)
    while size > 1:
        size = (min(size, len(history.steps)) + 1) // 2 or 1
        for start in reversed(range(0, len(history.steps), size)):
            attempt(history.steps[:start] + history.steps[start + size :])
    for index, step in enumerate(history.steps):
        if step != (plain := Step(step.action, step.seed)):
            attempt([*history.steps[:index], plain, *history.steps[index + 1 :]])
    return history, outcome
