"""holdfast.Lease against a real node, through a proxy that records its requests."""

import asyncio
import contextvars
import json
import multiprocessing
import os
import queue
import subprocess
import sys
import threading
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import holdfast
from harness import DEPLOYMENT, ProgramTest, free_port, tool, until
from reverse_proxy import Reply, ReverseProxy


def admitted(lease: holdfast.Lease, wait: float | None = 60) -> int:
    with lease.write(wait=wait) as epoch:
        return epoch


class LeaseTest(ProgramTest):
    def setUp(self) -> None:
        super().setUp()
        self.node = self.local()
        self.node.post("/configure", DEPLOYMENT | {"leaseMs": 1000})
        self.client = self.enterContext(holdfast.Client(self.node.url))
        self.proxy = self.enterContext(ReverseProxy())
        self.proxy.intercept = self.forward
        # The parameters of each request, together with the fields of its response.
        self.exchanges: list[dict[str, Any]] = []

    def forward(self, path: str, _body: bytes) -> Reply:
        response = self.node.ask("POST", path)
        self.exchanges.append(dict(urllib.parse.parse_qsl(path.partition("?")[2])) | json.loads(response.text))
        return response.status, {}, response.text.encode()

    def lease(self, region: str, **options: Any) -> holdfast.Lease:
        return self.enterContext(holdfast.Lease(self.enterContext(holdfast.Client(self.proxy.url)), region, **options))

    def wait_for_responses_with(self, field: str) -> None:
        start = len(self.exchanges)
        until(lambda: sum(bool(each.get(field)) for each in self.exchanges[start:]) >= 3)

    def test_only_the_running_lease_of_the_primary_admits_writes(self) -> None:
        us, eu, mars = map(self.lease, ["us", "eu", "mars"])
        self.assertEqual(admitted(us), 1)
        with self.assertRaises(holdfast.NotPrimary) as raised:
            admitted(eu)
        self.assertEqual(raised.exception.primary, "us")
        self.wait_for_responses_with("error")
        self.assertRaisesRegex(holdfast.Rejected, "mars", admitted, mars, 0)
        us.close()
        self.assertRaises(holdfast.NotPrimary, admitted, us)

    def test_writes_begin_for_half_a_lease_from_before_its_request(self) -> None:
        clock = self.enterContext(mock.patch("holdfast._lease._now", return_value=100))

        def respond_late_and_once(path: str, body: bytes) -> Reply | None:
            if self.exchanges:
                return None
            clock.return_value = 100.49
            return self.forward(path, body)

        self.proxy.intercept = respond_late_and_once
        lease = self.lease("us")
        until(lambda: lease.primary)
        self.assertEqual(admitted(lease, 0), 1)
        clock.return_value = 100.51
        self.assertRaises(holdfast.NotPrimary, admitted, lease, 0)

    def test_a_single_lost_renewal_stops_no_write(self) -> None:
        clock = self.enterContext(mock.patch("holdfast._lease._now", return_value=100))
        lease, attempt = holdfast.Lease(self.client, "us"), self.client._transport.attempt
        timeouts, is_lost = queue.Queue[float](), queue.Queue[bool]()

        def wait_for_fate(method: str, path: str, decode: Any, seconds: float) -> object:
            timeouts.put(seconds)
            if is_lost.get():
                clock.return_value += seconds
                raise holdfast.OutcomeUnknown("timed out", "timeout")
            return attempt(method, path, decode, 60)

        def end_attempt(*, lost: bool) -> float:
            """Returns the timeout of the next attempt, once that has begun."""
            is_lost.put(lost)
            return timeouts.get(timeout=60)

        self.enterContext(mock.patch.object(self.client._transport, "attempt", wait_for_fate))
        self.enterContext(lease)
        self.addCleanup(lambda: (lease._keeper.get()._stopped.set(), is_lost.put(False)))
        timeouts.get(timeout=60)
        with self.assertNoLogs("holdfast"):
            self.assertEqual([end_attempt(lost=False), end_attempt(lost=True)], [0.25, 1])
            self.assertEqual(admitted(lease, 0), 1)
            clock.return_value = 100.3
            end_attempt(lost=False)
        # The new lease counts from the second attempt, which began at 100.25.
        clock.return_value = 100.74
        self.assertEqual(admitted(lease, 0), 1)
        clock.return_value = 100.76
        self.assertRaises(holdfast.NotPrimary, admitted, lease, 0)

    def test_a_promoted_region_writes_only_after_its_backlog(self) -> None:
        self.client.append("eu", holdfast.put("k", "old"))
        lease = self.lease("eu")
        self.node.post("/fail?region=us&to=eu&force=true")
        self.wait_for_responses_with("backlog")
        # The default would wait for ever here, if it waited at all.
        self.enterContext(mock.patch("holdfast._lease.NODE_WAIT_SECONDS", 1e9))
        self.assertRaisesRegex(holdfast.NotPrimary, "queue of 1 write[.]", admitted, lease, None)
        self.client.read("eu").acknowledge()
        self.assertEqual(admitted(lease), 2)

    def test_a_restored_primary_does_not_take_its_own_writes_for_a_backlog(self) -> None:
        tool("backup", self.node.url, "--to", self.directory / "backup").check_returncode()
        tool(
            "restore", self.directory / "backup", "--to", self.directory / "new", "--epoch", 1, "--yes"
        ).check_returncode()
        self.node = self.local(name="new")
        lease = self.lease("us")
        self.node.post(f"/append?region=us&epoch={admitted(lease)}", {"key": "k", "value": "v"})
        for _ in range(2):
            self.wait_for_responses_with("validMs")
        self.assertEqual(admitted(lease), 2)

    def test_a_switchover_waits_for_writes_in_progress_and_for_the_outbox(self) -> None:
        outbox_is_empty = threading.Event()
        outbox_is_empty.set()
        us, eu = self.lease("us", is_drained=outbox_is_empty.is_set), self.lease("eu")
        until(lambda: eu.primary)
        with us.write(wait=60):
            switchover = self.enterContext(ThreadPoolExecutor()).submit(
                self.node.post, "/switchover?region=eu&withinMs=50000"
            )
            self.wait_for_responses_with("asksDrained")
            outbox_is_empty.clear()
        self.wait_for_responses_with("asksDrained")
        self.assertFalse(any("drained" in each for each in self.exchanges))
        self.enterContext(mock.patch("holdfast._lease.NODE_WAIT_SECONDS", 1e9))
        for lease in us, eu:
            self.assertRaises(holdfast.NotPrimary, admitted, lease, None)
        outbox_is_empty.set()
        self.assertEqual((switchover.result().json["epoch"], admitted(eu)), (2, 2))
        self.assertRaises(holdfast.NotPrimary, admitted, us)

    def test_a_forked_child_has_its_own_lease(self) -> None:
        lease = self.lease("us")
        self.wait_for_responses_with("validMs")
        child = multiprocessing.get_context("fork").Process(target=admitted, args=[lease])
        child.start()
        child.join()
        self.assertEqual((child.exitcode, len({each["process"] for each in self.exchanges})), (0, 2))

    def test_a_fork_waits_for_the_request_in_flight(self) -> None:
        self.enterContext(mock.patch("holdfast._process.FORK_WAIT_SECONDS", 60))
        arrived, is_forking = threading.Event(), threading.Event()
        self.proxy.intercept = lambda *request: (arrived.set(), is_forking.wait(), self.forward(*request))[-1]
        self.lease("us")
        arrived.wait()
        os.register_at_fork(before=is_forking.set)
        child = multiprocessing.get_context("fork").Process(target=lambda: sys.exit(not self.exchanges))
        child.start()
        child.join()
        self.assertEqual(child.exitcode, 0)

    def test_the_background_thread_imports_nothing(self) -> None:
        program = """if True:
            import holdfast, sys, threading
            def report(event, details):
                if event == "import" and threading.current_thread() is not threading.main_thread():
                    print(details[0])
            sys.addaudithook(report)
            with holdfast.Lease(holdfast.Client(sys.argv[1:]), "us") as lease, lease.write(wait=60):
                pass
        """
        urls = [f"http://localhost:{free_port()}", self.node.url]
        self.assertEqual(subprocess.check_output([sys.executable, "-B", "-c", program, *urls], text=True), "")

    def test_only_the_first_failure_and_the_recovery_are_logged(self) -> None:
        replies = [(502, {}, b"")] * 3
        self.proxy.intercept = lambda *request: replies.pop() if replies else self.forward(*request)
        with self.assertLogs(level="DEBUG") as log, self.lease("us"):
            self.wait_for_responses_with("validMs")
        self.assertRegex("\n".join(log.output), r"\A.*request failed.*\n.*succeed again.\Z")

    def test_a_lease_needs_no_configured_duration(self) -> None:
        self.node.post("/configure", {"leaseMs": None})
        with self.assertNoLogs("holdfast"), holdfast.Lease(self.client, "us") as lease:
            self.assertEqual(admitted(lease), 1)


class DefaultEpochTest(ProgramTest):
    """Each block stalls through a failover, so the node refuses exactly the appends that carry its epoch."""

    def setUp(self) -> None:
        super().setUp()
        self.node = self.local()
        self.node.post("/configure", DEPLOYMENT | {"leaseMs": 1000})
        self.client = self.enterContext(holdfast.Client(self.node.url))
        self.lease = self.enterContext(holdfast.Lease(self.client, "us"))

    def fail_over(self) -> None:
        self.node.post("/fail?region=us&to=eu&force=true")
        until(lambda: self.client.primary().epoch == 2)

    def is_fenced(self, client: holdfast.Client | None = None, epoch: int | None = None) -> bool:
        try:
            (client or self.client).append("ap", holdfast.put("k", "v"), epoch=epoch)
        except holdfast.StaleEpoch:
            return True
        return False

    def test_the_appends_through_the_client_of_a_running_block_carry_its_epoch(self) -> None:
        with self.lease.write(wait=60):
            self.fail_over()
            self.assertTrue(self.is_fenced())
            self.assertEqual(len(self.client.read("ap")), 0)
            self.assertFalse(self.is_fenced(epoch=2))
            self.assertFalse(self.is_fenced(self.enterContext(holdfast.Client(self.node.url))))
            with ThreadPoolExecutor() as pool:
                self.assertTrue(pool.submit(self.is_fenced).result())
            child = multiprocessing.get_context("fork").Process(target=lambda: sys.exit(self.is_fenced()))
            child.start()
            child.join()
            self.assertEqual(child.exitcode, 0)
        self.assertFalse(self.is_fenced())

    def test_the_innermost_block_of_the_client_counts(self) -> None:
        same = self.enterContext(holdfast.Lease(self.client, "eu"))
        other = self.enterContext(holdfast.Lease(self.enterContext(holdfast.Client(self.node.url)), "eu"))
        with self.lease.write(wait=60):
            self.fail_over()
            until(lambda: same.primary == other.primary == ("eu", 2))
            with other.write(wait=60):
                self.assertTrue(self.is_fenced())
            with same.write(wait=60):
                self.assertFalse(self.is_fenced())
            self.assertTrue(self.is_fenced())

    def test_a_task_carries_the_epoch_only_until_the_block_ends(self) -> None:
        async def run() -> tuple[bool, bool]:
            with self.lease.write(wait=60):
                self.fail_over()
                within = await asyncio.create_task(asyncio.to_thread(self.is_fenced))
                # This task first runs at the next `await`, after the block.
                outliving = asyncio.create_task(asyncio.to_thread(self.is_fenced))
            return within, await outliving

        self.assertEqual(asyncio.run(run()), (True, False))

    def test_a_block_can_end_in_another_context(self) -> None:
        block, entering = self.lease.write(wait=60), contextvars.Context()
        entering.run(block.__enter__)
        self.fail_over()
        self.assertTrue(entering.run(self.is_fenced))
        block.__exit__(None, None, None)
        self.assertFalse(entering.run(self.is_fenced))
