"""An exception from a signal handler, such as KeyboardInterrupt or a task's time limit, at each point of a call."""

import contextlib
import itertools
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from types import FrameType
from unittest import mock

import holdfast
import python_apps
from harness import DEPLOYMENT, ProgramTest, until
from test_python_receiver import batch, post


def interruptions(call: Callable[[], object]) -> Iterator[None]:
    """Repeats the call with an interrupt at a later point each time, and yields after each repetition.

    Python runs signal handlers when a function begins, and when a call into C returns. A profiler sees both events.
    """

    def profile(frame: FrameType, event: str, _: object) -> None:
        nonlocal remaining
        is_ours = any(each.f_globals.get("__package__") == "holdfast" for each in (frame, frame.f_back))
        if event in ("call", "c_return") and is_ours and (remaining := remaining - 1) == 0:
            raise KeyboardInterrupt

    for remaining in itertools.count(1):
        # Python only reports an exception in a finaliser, such as that of a generator.
        with mock.patch("sys.unraisablehook"), contextlib.suppress(KeyboardInterrupt):
            try:
                sys.setprofile(profile)
                call()
            finally:
                sys.setprofile(None)
        if remaining > 0:
            return
        yield


class InterruptTest(ProgramTest):
    def connect(self) -> holdfast.Client:
        self.node = self.local()
        self.node.post("/configure", DEPLOYMENT | {"leaseMs": 1000})
        return self.enterContext(holdfast.Client(self.node.url))

    def finish_in_another_thread(self, call: Callable[[], object]) -> None:
        thread = threading.Thread(target=call, daemon=True)
        thread.start()
        thread.join(60)
        self.assertFalse(thread.is_alive(), "The interrupted call has leaked a lock.")

    def test_later_appends_do_not_wait_and_are_queued(self) -> None:
        client, receipts = self.connect(), []
        self.enterContext(mock.patch("holdfast._appender.TURN_SECONDS", 3600))
        for _ in interruptions(lambda: client.append("eu", holdfast.put("k", "v"))):
            self.finish_in_another_thread(lambda: receipts.extend(client.append("eu", holdfast.put("k", "v"))))
            self.assertEqual(receipts.pop().accepted, 1)

    def test_a_lease_still_admits_writes_and_confirms_a_switchover(self) -> None:
        def write() -> None:
            with lease.write(wait=60):
                pass

        is_drained = mock.Mock(return_value=True)
        lease = holdfast.Lease(self.connect(), "us", is_drained=is_drained).start()
        self.addCleanup(self.finish_in_another_thread, lease.close)
        write()
        for _ in interruptions(write):
            self.finish_in_another_thread(write)
        self.node.post("/heartbeat?region=eu")
        self.node.ask("POST", "/switchover?region=eu")
        until(lambda: is_drained.called)

    def test_a_repeated_batch_is_applied_once(self) -> None:
        connection = self.enterContext(contextlib.closing(python_apps.connect(":memory:")))
        connection.execute("CREATE TABLE effects (number INTEGER PRIMARY KEY, value INTEGER)")
        app, other = (
            holdfast.Receiver(connection, python_apps.record, allow_anonymous=True),
            self.enterContext(ThreadPoolExecutor(1)),
        )
        post(app, batch([0]))
        count = 1

        def send() -> int:
            return post(app, batch([count, count + 1]))

        for _ in interruptions(send):
            self.assertEqual(other.submit(send).result(), 200)
            count += 2
            self.assertEqual(
                [value for (value,) in connection.execute("SELECT value FROM effects")], list(range(count))
            )
