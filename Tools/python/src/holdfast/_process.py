"""State that a forked child must not share with its parent, as under gunicorn's --preload or multiprocessing."""

import os
import threading
from collections.abc import Callable
from typing import Generic, TypeVar

Value = TypeVar("Value")

# The number of forks between the first process and this one. Unlike a process ID, it differs from every ancestor's.
_generation = 0
_creation = threading.RLock()


def _after_fork() -> None:
    global _generation, _creation
    _generation, _creation = _generation + 1, threading.RLock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


class PerProcess(Generic[Value]):
    """A value that each process creates at its first use."""

    def __init__(self, create: Callable[[], Value]) -> None:
        self._create = create
        # Inherited values are kept, because their finalisers could close connections that the parent still uses.
        self._values: dict[int, Value] = {}

    def get(self) -> Value:
        if _generation not in self._values:
            with _creation:
                if _generation not in self._values:
                    self._values[_generation] = self._create()
        return self._values[_generation]
