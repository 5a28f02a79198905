"""Keeps a forked child, such as a worker of gunicorn or uWSGI, from sharing state or threads with its parent."""

import contextlib
import importlib
import logging
import os
import sys
import threading
import weakref
from collections.abc import Callable
from typing import Any, Generic, TypeVar

Value = TypeVar("Value")
# The number of Python's forks since the first process, and the process ID. Neither is enough alone: uWSGI forks without
# Python's hooks, and a descendant can get the ID of an ancestor that has ended.
Process = tuple[int, int]

FORK_WAIT_SECONDS = 1

_forks = 0
_creation_locks: dict[Process, threading.RLock] = {}


def current_process() -> Process:
    return _forks, os.getpid()


class PerProcess(Generic[Value]):
    """A value that each process creates at its first use."""

    def __init__(self, create: Callable[[], Value]) -> None:
        self._create = create
        # Inherited values are kept, because their finalisers could close connections that the parent still uses.
        self._values: dict[Process, Value] = {}

    def get(self) -> Value:
        process = current_process()
        if process not in self._values:
            with _creation_locks.setdefault(process, threading.RLock()):
                if process not in self._values:
                    self._values[process] = self._create()
        return self._values[process]


class ForkBarrier:
    """A fork waits briefly while a background thread holds `lock`.

    The resolver and OpenSSL have locks of their own. A child that inherits one in the locked state hangs when it
    connects.
    """

    def __init__(self) -> None:
        self.lock = threading.Lock()
        _barriers.get().add(self)


_barriers = PerProcess(weakref.WeakSet[ForkBarrier])
_forking = threading.local()


def _before_fork() -> None:
    _forking.locks = [each.lock for each in list(_barriers.get()) if each.lock.acquire(timeout=FORK_WAIT_SECONDS)]


def _in_parent() -> None:
    for lock in vars(_forking).pop("locks", ()):
        lock.release()


def _in_child() -> None:
    global _forks
    _forks += 1


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_in_parent, after_in_child=_in_child)


def start_thread_safely(start: Callable[[], object]) -> None:
    """Calls `start` now, or in each worker if uWSGI is still loading the application.

    uWSGI forks without holding the GIL, so a worker hangs if another thread of the master had it at that moment.
    """
    uwsgi: Any = sys.modules.get("uwsgi")
    if not getattr(uwsgi, "has_threads", True):
        logging.getLogger("holdfast").warning("Idle workers send no heartbeats. Start uWSGI with --enable-threads.")
    if not hasattr(uwsgi, "worker_id") or uwsgi.worker_id() > 0:
        start()
        return
    # Importing this module later would replace the hook. It may be missing, and it refuses to load without a master.
    with contextlib.suppress(Exception):
        importlib.import_module("uwsgidecorators")
    previous = getattr(uwsgi, "post_fork_hook", lambda: None)
    uwsgi.post_fork_hook = lambda: (previous(), start())
