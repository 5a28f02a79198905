"""The appends of concurrent callers, which holdfast.Client combines into one request."""

import json
import random
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from unittest import mock

import holdfast
from harness import DEPLOYMENT, SEED, ProgramTest, until
from reverse_proxy import Reply, ReverseProxy


class CombiningTest(ProgramTest):
    def setUp(self) -> None:
        super().setUp()
        self.node = self.local()
        self.node.post("/configure", DEPLOYMENT)
        self.proxy = self.enterContext(ReverseProxy(self.node.port))
        self.client = self.enterContext(holdfast.Client(self.proxy.url))
        self.reader = self.enterContext(holdfast.Client(self.node.url))
        self.threads = self.enterContext(ThreadPoolExecutor(16))
        self.requests: list[int] = []

    def together(
        self, *calls: Callable[[], object], on_shared: Callable[[str, bytes], Reply | None] = lambda *_: None
    ) -> list[Future]:
        """Starts the calls in order while another append is in flight. `on_shared` intercepts their requests."""
        release = threading.Event()

        def intercept(path: str, body: bytes) -> Reply | None:
            self.requests.append(len(json.loads(body)))
            release.wait()
            return on_shared(path, body) if len(json.loads(body)) > 1 else None

        def waiting() -> int:
            [appender] = self.client._appenders.get().values()
            return sum(len(group.calls) for group in list(appender._open.values()))

        self.proxy.intercept, futures = intercept, []
        self.enterContext(mock.patch.multiple("holdfast._appender", TURN_SECONDS=60))
        self.enterContext(mock.patch.multiple("holdfast._transport", FIRST_ATTEMPT_SECONDS=60))
        self.threads.submit(self.put("first"))
        until(lambda: self.requests)
        for call in calls:
            futures.append(self.threads.submit(call))
            until(lambda: waiting() == len(futures))
        release.set()
        return futures

    def put(self, key: str, epoch: int | None = None, **fields: object) -> Callable[[], holdfast.Receipt]:
        return lambda: self.client.append("eu", holdfast.put(key, "v", **fields), epoch=epoch)[0]

    def keys(self) -> list[str]:
        return sorted(each.key.decode() for each in self.reader.read("eu"))

    def test_each_caller_gets_its_part_of_the_receipt(self) -> None:
        self.node.post("/limits?region=eu", {"entries": 3, "overflow": "dropOldest"})
        repeated = self.put("b", identity=holdfast.Identity("us", 1, 1))
        receipts = [each.result()[1:] for each in self.together(self.put("a"), repeated, repeated, self.put("c"))]
        self.assertEqual(receipts, [(1, 2, [], 0), (1, 3, [], 0), (0, 4, [0], 0), (1, 4, [], 1)])
        self.assertEqual(self.requests, [1, 4])

    def test_a_refusal_or_an_epoch_of_one_caller_does_not_affect_the_others(self) -> None:
        invalid = self.put("invalid", identity=holdfast.Identity("no spaces", 1, 1))
        futures = self.together(self.put("a"), invalid, self.put("stale", epoch=0), self.put("b"), self.put("c", 1))
        kinds = [type(each.exception()).__name__ for each in futures]
        self.assertEqual(kinds, ["NoneType", "Rejected", "StaleEpoch", "NoneType", "NoneType"])
        self.assertEqual(self.keys(), ["a", "b", "c", "first"])

    def test_after_a_lost_response_each_caller_retries_with_its_identities(self) -> None:
        def lose_response(path: str, body: bytes) -> Reply:
            self.node.post(path, body.decode())
            return 502, {}, b""

        futures = self.together(self.put("a"), self.put("b"), on_shared=lose_response)
        self.assertEqual([each.result().duplicates for each in futures], [[0], [0]])
        self.assertEqual(self.keys(), ["a", "b", "first"])

    def test_a_refusal_after_a_lost_response_leaves_each_outcome_unknown(self) -> None:
        def lose_response(path: str, body: bytes) -> Reply:
            self.node.post(path, body.decode())
            self.node.post("/fail?region=us&to=ap&force=true")
            return 502, {}, b""

        for future in self.together(self.put("a", 1), self.put("b", 1), on_shared=lose_response):
            self.assertEqual(self.reader.append("eu", future.exception().writes)[0].duplicates, [0])

    def test_an_interrupted_sender_does_not_affect_the_others(self) -> None:
        interruptions, decode = [KeyboardInterrupt()], holdfast._appender._decode_receipts

        def interrupt_shared(body: bytes) -> list[holdfast.Receipt]:
            if decode(body)[0].accepted > 1:
                raise interruptions.pop()
            return decode(body)

        self.enterContext(mock.patch("holdfast._appender._decode_receipts", interrupt_shared))
        sender, other = self.together(self.put("a"), self.put("b"))
        self.assertEqual((type(sender.exception()), other.result().duplicates), (KeyboardInterrupt, [0]))

    def test_a_request_without_a_response_does_not_hold_up_the_next(self) -> None:
        arrived, release = threading.Event(), threading.Event()
        self.addCleanup(release.set)
        self.proxy.intercept = lambda *_: None if arrived.is_set() else (arrived.set(), release.wait(), None)[-1]
        self.enterContext(mock.patch.multiple("holdfast._transport", FIRST_ATTEMPT_SECONDS=60))
        self.threads.submit(self.put("held"))
        arrived.wait()
        self.put("next")()
        self.assertEqual(self.keys(), ["next"])

    def test_every_confirmed_write_is_queued_at_its_receipts_position_and_no_other_is(self) -> None:
        self.node.post("/limits?region=eu", {"entries": 200})
        confirmed = {}

        def call(number: int) -> None:
            draw = random.Random(SEED * 1000 + number)
            writes = [holdfast.put(f"{number}.{n}", "v") for n in range(draw.choice([1, 1, 2, 5, 201]))]
            try:
                [receipt] = self.reader.append("eu", writes, epoch=draw.choice([None, 1, 1, 0]))
            except (holdfast.Full, holdfast.StaleEpoch):
                return
            confirmed.update({receipt.first + n: write.key for n, write in enumerate(writes)})

        list(self.threads.map(call, range(300)))
        self.assertEqual({each.position: each.key for each in self.reader.read("eu")}, confirmed)
        self.assertGreater(len(confirmed), 150)
