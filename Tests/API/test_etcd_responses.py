"""One wrong response of etcd, or of a proxy in front of it, costs no write and stops no replica."""

import signal

from etcd_relay import EtcdRelay, Fault, Message, decode, encode
from harness import DEPLOYMENT, Node, ProgramTest, selected, until, writes

# The field numbers of etcd's responses, and of the messages in them.
HEADER, KEYS, CREATED, EVENTS = 1, 2, 3, 11
CLUSTER_ID, EVENT_KEY, MOD_REVISION, VALUE = 1, 2, 3, 5


def replace(message: Message, path: list[int], value: int | bytes) -> bool:
    """Sets a field of a nested message, and returns True for the sake of the faults."""
    number, *rest = path
    if rest:
        nested = decode(message[number][0])
        replace(nested, rest, value)
        value = encode(nested)
    message.setdefault(number, [])[:1] = [value]
    return True


def reads(response: Message, key: str) -> bool:
    return any(isinstance(row, bytes) and f"holdfast/{key}".encode() in row for row in response.get(KEYS, []))


def stale_head(response: Message) -> bool:
    return reads(response, "head") and replace(response, [KEYS, MOD_REVISION], 1)


def other_cluster(key: str) -> Fault:
    return lambda response: reads(response, key) and replace(response, [HEADER, CLUSTER_ID], 7)


def confirmation_without_cluster(response: Message) -> bool:
    return set(response) == {HEADER, CREATED} and replace(response, [HEADER, CLUSTER_ID], 0)


def has_entry(response: Message) -> bool:
    return b"holdfast/log/" in response.get(EVENTS, [b""])[0]


def other_command(response: Message) -> bool:
    return has_entry(response) and replace(response, [EVENTS, EVENT_KEY, VALUE], b"other")


def without_events(dropped: slice) -> Fault:
    def fault(response: Message) -> bool:
        if not has_entry(response):
            return False
        del response[EVENTS][dropped]
        return True

    return fault


class ResponseTest(ProgramTest):
    def setUp(self) -> None:
        super().setUp()
        self.direct = self.replica()
        self.direct.post("/configure", DEPLOYMENT)
        self.relay = self.enterContext(EtcdRelay(self.etcd))
        self.keys: list[str] = []

    def relayed(self) -> Node:
        node = self.local("--name", "r2", "--etcd", self.relay.address, "--shutdown-delay", 0, name="r2")
        self.check_appends(node)
        return node

    def check_appends(self, node: Node) -> None:
        for number in len(self.keys) + 1, len(self.keys) + 2:
            self.direct.post("/append?region=eu", writes([number]))
            self.keys.append(f"k{number}")
        self.assertEqual([line["key"] for line in node.get("/batches?region=eu").lines], self.keys)

    def check_restart(self, node: Node, fault: Fault, after: int = 0) -> None:
        self.assertEqual(node.stop(signal.SIGTERM), 0, node.log)
        self.relay.inject(fault, after)
        node.start()
        until(lambda: self.relay.fault is None)
        self.check_appends(node)

    def test_a_replica_reads_again_what_its_watch_has_skipped(self) -> None:
        node = self.relayed()
        for dropped in slice(None), slice(0, 1), slice(1, 2):
            self.relay.inject(without_events(dropped))
            self.check_appends(node)
            self.assertIsNone(self.relay.fault)

    def test_a_replica_reads_the_last_entry_although_its_watch_stays_silent(self) -> None:
        node = self.relayed()
        self.relay.inject(without_events(slice(None)))
        self.direct.post("/append?region=eu", writes([3]))
        until(lambda: '"k3"' in node.ask("GET", "/batches?region=eu").text)

    def test_no_two_watches_have_the_same_range(self) -> None:
        node = self.relayed()
        ranges = self.relay.watched_ranges
        until(lambda: sum(key.endswith(b"leader") for key, *_ in ranges) >= 1)
        node.stop()
        node.start()
        self.check_appends(node)
        until(lambda: sum(key.endswith(b"leader") for key, *_ in ranges) >= 2)
        self.assertCountEqual(ranges, set(ranges))

    def test_one_wrong_read_stops_no_replica(self) -> None:
        node = self.relayed()
        # A starting replica reads this key for several purposes, so the fault hits one of its first six reads.
        for fault in stale_head, other_cluster("head"):
            for first in selected([0, 1, 2]):
                for after in first, first + 3:
                    self.check_restart(node, fault, after)

    def test_one_wrong_message_of_a_watch_stops_no_replica(self) -> None:
        node = self.relayed()
        for fault in confirmation_without_cluster, without_events(slice(None)):
            self.check_restart(node, fault)

    def test_one_other_command_at_the_applied_index_stops_no_replica(self) -> None:
        node = self.relayed()
        # Without its report, the replica reads no entry before the one that it verifies.
        node.stop(signal.SIGTERM)
        self.etcdctl("del", "holdfast/member/r2")
        self.check_restart(node, other_command)

    def test_one_response_does_not_decide_the_cluster_of_a_replica(self) -> None:
        self.relay.inject(other_cluster("log-id"))
        node = self.relayed()
        for after in range(2):
            self.check_restart(node, other_cluster("log-id"), after)
