"""Gives the appends in a block of `Lease.write` their default epoch. It follows LeasedWrite.swift."""

import contextvars

from ._process import current_process
from ._transport import Transport

# The blocks that the current thread or task has entered, innermost first. Some of them may have ended.
_entered: contextvars.ContextVar[tuple["LeasedWrite", ...]] = contextvars.ContextVar("holdfast_writes", default=())


class LeasedWrite:
    """One block of `Lease.write`, which runs for as long as it is in its keeper's set `running`.

    The end of a block does not reset the context variable. A framework may leave the block in another context than it
    has entered it in, and a task that was started in the block has its own copy of the variable.
    """

    __slots__ = ("_process", "_running", "epoch", "transport")

    def __init__(self, transport: Transport, running: set[object]) -> None:
        self.transport = transport
        self.epoch = 0
        self._running = running
        self._process = current_process()

    @property
    def is_running(self) -> bool:
        # A forked child never sees its parent's block end, and must not carry that epoch forever.
        return self in self._running and self._process == current_process()

    def enter(self, epoch: int) -> None:
        self.epoch = epoch
        _entered.set((self, *[outer for outer in _entered.get() if outer.is_running]))


def epoch_of_write(transport: Transport) -> int | None:
    """The epoch of a running block whose lease uses `transport`; None if there is no such block.

    The caller's innermost block counts first. Otherwise the caller may be a pool's thread that works for any of the
    blocks, so it gets the lowest epoch, which can only cause a refusal.
    """
    for write in _entered.get():
        if write.transport is transport and write.is_running:
            return write.epoch
    # Copying is atomic, whereas another thread could change a collection during an iteration.
    blocks = [write for running in transport.running_writes.copy() for write in (running() or set()).copy()]
    epochs = (write.epoch for write in blocks if isinstance(write, LeasedWrite) and write.is_running)
    return min(filter(None, epochs), default=None)
