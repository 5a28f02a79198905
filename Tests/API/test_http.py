"""The node's handling of connections: limits, timeouts, codings and less common HTTP."""

import contextlib
import email.utils
import gzip
import json
import os
import random
import select
import signal
import socket
import subprocess
import time
import urllib.parse
from concurrent.futures import ThreadPoolExecutor

from harness import DEPLOYMENT, SEED, THOROUGH, Node, ProgramTest, Sickness, free_port, probe, tool, until, writes
from raw_http import APPEND, RawConnection, request

WRITE = b'{"key":"k","value":"v"}\n'
HEAD = f"{APPEND} HTTP/1.1\r\nHost: 127.0.0.1\r\n"
UPGRADE = ("Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAEAAEAA")
ZSTD = "Content-Encoding: zstd"


def zstd(data: bytes, *options: str) -> bytes:
    return subprocess.run(["zstd", "-1", *options], input=data, capture_output=True, check=True).stdout


class HTTPTest(ProgramTest):
    def start(self, *options: object, wrapper: tuple[str, ...] = ()) -> Node:
        self.node = self.local(*options, wrapper=wrapper)
        self.node.post("/configure", DEPLOYMENT)
        return self.node

    def connect(self) -> RawConnection:
        return RawConnection(self, self.node)

    def final_count(self) -> int:
        """The number of accepted writes, once the node has finished with every connection."""
        self.assertEqual(self.node.stop(signal.SIGTERM), 0)
        self.node.start()
        return int(self.node.queue("eu")["accepted"])

    def test_a_request_that_has_timed_out_is_never_executed(self) -> None:
        self.start("--http-stall", 1)
        chunked = f"{HEAD}Transfer-Encoding: chunked\r\n\r\n{len(WRITE):x}\r\n".encode() + WRITE
        messages = [request(APPEND, WRITE * 2), chunked + b"\r\n0\r\n\r\n"]
        cuts = [(self.connect(), message, cut) for message in messages for cut in (9, 40, -len(WRITE), -5, -1)]
        for connection, message, cut in cuts:
            connection.send(message[:cut])
        for connection, message, cut in cuts:
            reply = connection.reply()
            self.assertEqual((reply.status, b"--http-stall" in reply.body), (408, True))
            connection.send(message[cut:] + message)
            connection.close()
        self.assertEqual(self.final_count(), 0)

    def test_nothing_is_executed_after_the_last_response(self) -> None:
        self.start("--http-bodies", 100_000)
        firsts = [
            (200, request("GET /state", b"", "Connection: close")),
            (200, request("GET /state", b"", "Connection: TE, Close")),
            (200, b"GET /state HTTP/1.0\r\n\r\n"),
            (200, b"GET /state HTTP/1.0\r\nConnection: keep-alive\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n"),
            (200, request("GET /state", b"", "Upgrade: h2c")),
            (200, request("GET /state", b"", "Connection: a b, Upgrade", "Upgrade: h2c")),
            (400, b"GET /state HTTP/1.1\r\n\r\n"),
            (400, request(APPEND, WRITE, "Host: localhost")),
            (403, request(APPEND, WRITE, "Origin: http://page.example")),
            (400, request(APPEND, WRITE, "Transfer-Encoding: chunked")),
            (400, b"not HTTP\r\n\r\n"),
            (415, request(APPEND, gzip.compress(WRITE), "Content-Encoding: gzip")),
            (501, f"{HEAD}Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n".encode()),
            (413, f"{HEAD}Content-Length: {2**63}\r\n\r\n".encode()),
            (503, f"{HEAD}Content-Length: 100001\r\n\r\n".encode()),
            (431, request(APPEND, WRITE, "Cookie: " + "x" * (80 << 10))),
            (431, request(APPEND, WRITE, *["A: b"] * 999)),
        ]
        for status, first in firsts:
            with self.subTest(first[:100]):
                connection = self.connect()
                connection.send(first + request(APPEND, WRITE))
                reply = connection.reply()
                self.assertEqual((reply.status, reply.headers["Connection"], connection.rest()), (status, "close", b""))
                self.assertEqual("error" in json.loads(reply.body), status != 200)
        self.assertEqual(self.final_count(), 0)

    def test_a_connection_is_reused_after_unusual_requests(self) -> None:
        self.start()
        connection = self.connect()
        self.assertEqual(connection.ask("GET /state", b"", "Origin: http://page.example").status, 403)
        self.assertEqual(connection.ask("GET /state", b"", "Cookie: " + "x" * 75_000, *["A: b"] * 997).status, 200)
        connection.send(request("HEAD /state") + b"GET /live HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")
        self.assertGreater(int(connection.head().headers["Content-Length"]), 0)
        self.assertEqual(connection.reply().headers["Connection"], "keep-alive")
        self.assertEqual(connection.ask("POST /backup").status, 200)
        connection.send(request("GET /state", b"", *UPGRADE) + request(APPEND, WRITE, *UPGRADE) * 2)
        self.assertEqual([connection.reply().status for _ in range(3)], [200] * 3)
        self.assertEqual(self.node.queue("eu")["accepted"], 2)

    def test_a_target_may_be_a_whole_url_and_a_body_may_be_chunked(self) -> None:
        self.start()
        connection = self.connect()
        self.assertIn(b'"actingPrimary":"us"', connection.ask("GET http://127.0.0.1/state?consistency=local").body)
        connection.send(f"{HEAD}Transfer-Encoding: chunked\r\n\r\n{len(WRITE):x}\r\n".encode() + WRITE)
        connection.send(b"\r\n0\r\n\r\n")
        self.assertIn(b'"accepted":1', connection.reply().body)

    def test_a_response_does_not_wait_for_the_acknowledgement_of_its_head(self) -> None:
        self.start()
        connection, seconds = self.connect(), []
        for _ in range(40):
            began = time.monotonic()
            connection.ask("GET /health")
            seconds.append(time.monotonic() - began)
        # On a warm connection, a delayed acknowledgement would add 40 ms to every one of them.
        self.assertLess(min(seconds[20:]), 0.03, seconds)

    def test_a_client_is_asked_for_its_body_unless_that_is_too_large(self) -> None:
        self.start()
        connection = self.connect()
        connection.begin(APPEND, WRITE)
        connection.send(WRITE)
        self.assertIn(b'"accepted":1', connection.reply().body)
        connection.send(f"{HEAD}Expect: 100-continue\r\nContent-Length: {(96 << 20) + 1}\r\n\r\n".encode())
        self.assertEqual(connection.reply().status, 413)

    def test_a_body_above_the_limit_gets_413_even_if_the_client_sends_it(self) -> None:
        node, body = self.start(), self.directory / "body"
        body.touch()
        os.truncate(body, (96 << 20) + 1)
        for field in "Expect:", "Transfer-Encoding: chunked":
            command = ["curl", "-sw", " %{http_code}", "--noproxy", "*", "-H", field, "--data-binary", f"@{body}"]
            ended = subprocess.run([*command, f"{node.url}/append?region=eu"], capture_output=True, check=False)
            self.assertRegex(ended.stdout, rb"(?s)100663296 bytes.* 413$")

    def test_a_body_that_ends_early_changes_nothing(self) -> None:
        self.start()
        length = f"{HEAD}Content-Length: {len(WRITE) + 1}\r\n\r\n".encode() + WRITE
        chunked = f"{HEAD}Transfer-Encoding: chunked\r\n\r\n{len(WRITE):x}\r\n".encode() + WRITE + b"\r\n"
        for message in length, chunked:
            half_closed, closed = self.connect(), self.connect()
            for connection in half_closed, closed:
                connection.send(message)
            closed.close()
            half_closed.socket.shutdown(socket.SHUT_WR)
            self.assertNotIn(b"accepted", half_closed.rest())
        self.assertEqual(self.final_count(), 0)

    def test_a_web_page_cannot_make_a_browser_send_commands(self) -> None:
        port = self.start().port

        def fail(host: str, *fields: str) -> int:
            connection = self.connect()
            head = ["POST /fail?region=us&epoch=9 HTTP/1.1", f"Host: {host}", "Content-Length: 0", *fields]
            connection.send("\r\n".join([*head, "", ""]).encode())
            return connection.reply().status

        own = f"127.0.0.1:{port}"
        for origin in "http://page.example", "null", "http://127.0.0.1:1", f"http://127.0.0.1.page.example:{port}":
            self.assertEqual(fail(own, f"Origin: {origin}"), 403, origin)
        # The owner of a page can let its name lead to this machine.
        self.assertEqual(fail(f"page.example:{port}", f"Origin: http://page.example:{port}"), 403)
        self.assertEqual([fail(f"page.example:{port}"), fail("localhost.page.example")], [403, 403])
        # The epoch is wrong, so a request that is let in gets 409.
        self.assertEqual(fail(own, f"Origin: http://{own}"), 409)
        for host in "127.0.0.1", f"[::1]:{port}", f"localhost:{port}", socket.gethostname():
            self.assertEqual(fail(host), 409, host)

    def test_the_node_exits_normally_while_connections_arrive_and_a_request_waits(self) -> None:
        node = self.start()
        for _ in range(6):
            self.connect().send(request("GET /lead?after=9"))
            # The stopped process finds the signal and the connections at the same moment.
            node.process.send_signal(signal.SIGSTOP)
            connections = [self.connect() for _ in range(100)]
            node.process.send_signal(signal.SIGTERM)
            self.assertEqual(node.stop(signal.SIGCONT), 0, node.log[-2000:])
            for connection in connections:
                connection.close()
            node.start()

    def test_an_empty_line_begins_no_request_and_responses_have_a_date(self) -> None:
        self.start("--http-stall", 1)
        connection, clock = self.connect(), self.connect()
        date = connection.ask("GET /live").headers["Date"]
        self.assertEqual(email.utils.format_datetime(email.utils.parsedate_to_datetime(date), usegmt=True), date)
        connection.send(b"\r\n")
        clock.send(b"GET /")
        later = clock.reply()
        self.assertEqual((later.status, later.headers["Date"] != date), (408, True))
        self.assertEqual(connection.ask("GET /live").status, 200)

    def test_no_text_of_a_request_reaches_the_head_of_its_response(self) -> None:
        self.start()
        text = "x\r\nInjected: 1\r\n\r\nHTTP/1.1 200 OK"
        escaped, quoted = urllib.parse.quote(text), json.dumps(text)
        requests = [
            request(f"GET /{escaped}"),
            request(f"GET /batches?region={escaped}"),
            request(f"GET /batches?region=eu&format={escaped}"),
            request(f"GET /?{escaped}=1"),
            request(APPEND, f'{{"key":{quoted},"value":{quoted}}}'.encode()),
            request(APPEND, f"{{{quoted}:1}}".encode()),
            request("GET /batches?region=eu"),
            *(
                request(APPEND, WRITE, f"{name}: Injected")
                for name in ("Content-Type", "Content-Encoding", "Origin", "Authorization", "Holdfast-Via")
            ),
        ]
        for message in requests:
            connection = self.connect()
            connection.send(message)
            connection.socket.shutdown(socket.SHUT_WR)
            reply = connection.reply()
            self.assertNotIn("Injected", str(reply.headers), message)
            self.assertEqual(connection.rest(), b"", message)

    def test_a_write_is_the_same_on_a_line_of_its_own_and_among_others(self) -> None:
        self.start()
        lines = [WRITE[:-1], b'{"key":"\\u00e9","valueHex":"00ff"}', b'{ "key":"k",\t"kind":"delete" }']
        lines += [b'{"key":"k"}', b'{"key":"\xff","value":"v"}', b'{"key":"k","value":"v"}x', b'{"key":"k","value":"v"']
        for line in [*lines, *(line + b"\r\n" for line in lines), WRITE[:-1] * 2, WRITE[:-1] + b"\r" + WRITE]:
            # Leading white space keeps a body off the path for a single write.
            replies = [self.connect().ask(APPEND, body).status for body in (line, b" " + line)]
            queued = json.loads(self.connect().ask("GET /batches?region=eu&format=array").body)
            self.connect().ask("POST /drain?region=eu")
            contents = [{k: v for k, v in entry.items() if k.startswith(("key", "value", "kind"))} for entry in queued]
            self.assertEqual(replies[0], replies[1], line)
            self.assertEqual(contents[: len(contents) // 2], contents[len(contents) // 2 :], line)
            self.assertEqual(bool(contents), replies[0] == 200, line)

    def test_a_wait_ends_when_its_client_hangs_up(self) -> None:
        self.node = self.replica("--deployment", "us,eu")
        until(lambda: self.node.ask("GET", "/ready").status == 200)
        poll = b'lead {"after":9,"waitMs":60000}'
        waits = [("GET /lead?after=9", b""), ("POST /control", poll), ("POST /link", poll)]
        for line, body in [*waits, ("GET /state?consistency=99999", b""), ("GET /digest?index=99999", b"")]:
            with self.subTest(line):
                connection = self.connect()
                connection.socket.settimeout(30)
                connection.send(request(line, body))
                connection.socket.shutdown(socket.SHUT_WR)
                self.assertIn(b"cancelled" if "99999" in line else b"actingPrimary", connection.reply().body)
                self.assertEqual(connection.rest(), b"")

    def test_pipelined_requests_are_answered_in_order_on_every_thread(self) -> None:
        node = self.start("--http-threads", 3)

        def converse(client: int) -> dict[int, str]:
            connection, dice = self.connect(), random.Random(SEED + client)
            # Special characters at every offset of the words in which strings are scanned.
            keys = ["".join(dice.choices('abcdefghijk"\\\n\x7fé', k=length)) for length in range(1, 41)]
            bodies = [json.dumps({"key": key, "value": ""}, ensure_ascii=False).encode() for key in keys]
            rest = b"".join(request(APPEND, body, *dice.choice([(), UPGRADE])) for body in bodies)
            while rest:
                rest = rest[connection.socket.send(rest[: dice.randrange(1, 400)]) :]
            connection.socket.shutdown(socket.SHUT_WR)
            sent = {json.loads(connection.reply().body)[0]["first"]: key for key in keys}
            self.assertEqual((list(sent), connection.rest()), (sorted(sent), b""))
            return sent

        with ThreadPoolExecutor(6) as pool:
            sent = {position: key for each in pool.map(converse, range(6)) for position, key in each.items()}
        self.assertEqual({line["position"]: line["key"] for line in node.get("/batches?region=eu").lines}, sent)

    def test_a_response_is_cut_only_if_the_client_stops_reading(self) -> None:
        node = self.start("--http-stall", 1, "--http-idle", 3)
        node.post("/append?region=eu", writes(range(1, 11), value="x" * 100_000))
        slow, stuck, waiting = self.connect(), self.connect(), self.connect()
        waiting.begin("GET /lead?after=1")
        for connection in stuck, slow:
            connection.send(request("GET /batches?region=eu", b"", "Connection: close"))
            length = int(connection.head().headers["Content-Length"])
        idle, body = self.connect(), b""
        for _ in range(6):
            # Each stalled request lets a second of the node's time pass.
            clock = self.connect()
            clock.send(b"GET /")
            self.assertEqual(clock.reply().status, 408)
            body += slow.input.read(150_000)
        self.assertEqual(len(body + slow.rest()), length)
        self.assertLess(len(stuck.rest()), length)
        self.assertEqual(idle.rest(), b"")
        node.post("/heartbeat?region=ap")
        node.post("/fail?region=us&to=ap")
        self.assertEqual(json.loads(waiting.reply().body)["actingPrimary"], "ap")

    def test_accepts_zstd_and_no_other_coding(self) -> None:
        node = self.start()
        connection = self.connect()
        for body in zstd(WRITE * 2), zstd(WRITE) * 2, zstd(WRITE * 2, f"--stream-size={2 * len(WRITE)}"):
            self.assertEqual(connection.ask(APPEND, body, "content-encoding: ZSTD").status, 200)
        self.assertEqual(connection.ask(APPEND, WRITE, "Content-Encoding: identity").status, 200)
        for status, body in (400, WRITE), (400, (zstd(WRITE) * 2)[:-1]), (413, zstd(WRITE.ljust((96 << 20) + 1))):
            self.assertEqual(connection.ask(APPEND, body, ZSTD).status, status)
        for coding in "gzip", "deflate", "br", "zstd, gzip", "zstd, zstd":
            reply = self.connect().ask(APPEND, zstd(WRITE), f"Content-Encoding: {coding}")
            self.assertEqual((reply.status, reply.headers["Accept-Encoding"]), (415, "zstd"))
        self.assertEqual(node.queue("eu")["accepted"], 7)

    def test_all_bodies_share_a_limit_and_return_their_memory(self) -> None:
        self.start("--http-bodies", 5000)
        large = WRITE.ljust(3000)
        self.assertIn(b"--http-bodies", self.connect().ask(APPEND, zstd(large * 2), ZSTD).body)
        self.assertEqual(self.connect().ask(APPEND, zstd(large), ZSTD).status, 200)
        holder = self.connect()
        holder.send(request(APPEND, large)[:-1])
        holder.socket.shutdown(socket.SHUT_WR)
        self.assertEqual(holder.reply().status, 400)
        rivals = [self.connect(), self.connect()]
        for rival in rivals:
            rival.send(request(APPEND, large)[:-1])
        answered, _, _ = select.select([rival.socket for rival in rivals], [], [], 60)
        self.assertEqual([rival.reply().status for rival in rivals if rival.socket in answered], [503])
        for rival in rivals:
            rival.close()
        until(lambda: self.node.ask("POST", "/append?region=eu", WRITE.decode().ljust(5000)).status == 200)

    def test_unread_responses_get_half_of_the_limit_and_return_their_memory(self) -> None:
        node = self.start("--http-bodies", 4_000_000)
        node.post("/append?region=eu", writes([1], value="x" * 700_000))
        readers, statuses = [self.connect() for _ in range(3)], []
        for reader in readers:
            reader.send(request("GET /batches?region=eu"))
            statuses.append(reader.head().status)
        self.assertEqual(statuses, [200, 200, 503])
        self.assertEqual(node.ask("POST", "/drain?region=eu").status, 503)
        self.assertEqual(self.connect().ask(APPEND, WRITE.ljust(2_200_000)).status, 503)
        self.assertEqual(self.connect().ask(APPEND, WRITE.ljust(2_000_000)).status, 200)
        self.assertEqual(node.queue("eu")["entries"], 2)
        for reader in readers:
            reader.close()
        until(lambda: self.connect().ask(APPEND, WRITE.ljust(4_000_000)).status == 200)
        for _ in range(3):
            self.assertEqual(len(node.get("/batches?region=eu").lines), 3)
        self.assertEqual(len(node.post("/drain?region=eu").json["entries"]), 3)

    def test_the_writes_of_a_request_count_towards_the_limit_while_it_runs(self) -> None:
        sickness = Sickness(self.directory, "local")
        node = self.start("--http-bodies", 1_000_000, wrapper=tuple(sickness.wrapper))
        sickness.set(sync_milliseconds=600_000)
        rivals = [self.connect(), self.connect()]
        for rival in rivals:
            rival.send(request(APPEND, WRITE * 3000))
        answered, _, _ = select.select([rival.socket for rival in rivals], [], [], 60)
        sickness.set()
        self.assertEqual(
            sorted((rival.socket in answered, rival.reply().status) for rival in rivals), [(0, 200), (1, 503)]
        )
        self.assertEqual(self.connect().ask(APPEND, WRITE * 40_000).status, 200)
        self.assertEqual(node.queue("eu")["accepted"], 43_000)

    def test_braces_in_values_and_small_drains_use_no_memory_of_others(self) -> None:
        sickness = Sickness(self.directory, "local")
        node = self.start("--http-bodies", 8_000_000, wrapper=tuple(sickness.wrapper))
        node.post("/append?region=ap", writes(range(1, 21)))
        document = json.dumps({"key": "k", "value": "{}" * 20_000}).encode()
        sickness.set(sync_milliseconds=100)
        clients = [self.connect() for _ in range(30)]
        for number, client in enumerate(clients):
            client.send(request(APPEND, document) if number < 10 else request("POST /drain?region=ap&max=1"))
        self.assertEqual([client.reply().status for client in clients], [200] * 30)
        self.assertEqual((node.queue("eu")["entries"], node.queue("ap")["entries"]), (10, 0))

    def test_a_waiting_drain_removes_nothing_once_its_client_has_hung_up(self) -> None:
        sickness = Sickness(self.directory, "local")
        node = self.start("--http-bodies", 4_000_000, wrapper=tuple(sickness.wrapper))
        node.post("/append?region=eu", writes(range(1, 21)))
        sickness.set(sync_milliseconds=-1)
        clients = [self.connect() for _ in range(10)]
        for client in clients:
            client.send(request("POST /drain?region=eu&max=1"))
            client.socket.shutdown(socket.SHUT_WR)
        until(lambda: node.metrics()["holdfast_disk_pending_seconds"] > 0.5)
        sickness.set()
        self.assertEqual(sorted(client.reply().status for client in clients), [200] + [503] * 9)
        self.assertEqual(node.queue("eu")["entries"], 19)

    def test_a_search_finds_scattered_keys_and_ends_when_its_client_hangs_up(self) -> None:
        node = self.start()
        for first in range(1, 200, 40):
            node.post(
                "/append?region=eu",
                writes([first], key="rare") + writes(range(first + 1, first + 40), value="x" * 40_000),
            )
        for route in "/batches", "/dlq":
            for query, positions in ("", [1, 41, 81, 121, 161]), ("&from=2&max=2", [41, 81]):
                found = node.get(f"{route}?region=eu&key=rare{query}").lines
                self.assertEqual([row["position"] for row in found], positions)
            # Among many searches, the hangup arrives before the last ones have had their turn.
            clients = [self.connect() for _ in range(40)]
            for client in clients:
                client.send(request(f"GET {route}?region=eu&key=rare"))
                client.socket.shutdown(socket.SHUT_WR)
            self.assertIn(503, [client.reply().status for client in clients])
            if route == "/batches":
                tool("park", node.url, "--region", "eu", "--all", "--yes").check_returncode()

    def test_an_append_is_refused_at_the_write_that_passes_a_limit(self) -> None:
        self.start()
        large = writes(range(1, 6), value="v" * (13 << 20)).encode()
        for body, limit in (WRITE * 65_537, "callEntriesMax"), (large, "callBytesMax"):
            reply = self.connect().ask(APPEND, body + b"The node must not get here.")
            self.assertEqual((reply.status, json.loads(reply.body)["error"]["limit"]), (413, limit))

    def test_excess_connections_are_refused_until_one_closes(self) -> None:
        node = self.start("--http-connections", 4)
        connections = [self.connect() for _ in range(5)]
        reply = connections[-1].ask(APPEND, WRITE)
        self.assertEqual((reply.status, b"--http-connections" in reply.body), (503, True))
        for connection in connections:
            connection.close()
        until(lambda: node.ask("GET", "/live").status == 200)
        self.assertEqual(self.final_count(), 0)

    def test_connections_wait_while_only_reserved_descriptors_are_free(self) -> None:
        node = self.start("--http-threads", 1, wrapper=("prlimit", "--nofile=64:160"))
        connections = [self.connect() for _ in range(160)]
        until(lambda: "connections are delayed" in node.log)
        # The node accepts up to four connections at once.
        self.assertAlmostEqual(len(os.listdir(f"/proc/{node.process.pid}/fd")), 160 - 32, delta=6)
        for connection in connections:
            with contextlib.closing(connection):
                self.assertEqual(connection.ask(APPEND, WRITE).status, 200)

    def test_the_probe_port_may_use_reserved_descriptors(self) -> None:
        port = free_port()
        node = self.start("--probe-listen", f"127.0.0.1:{port}", wrapper=("prlimit", "--nofile=160"))
        for _ in range(3):
            self.enterContext(socket.create_connection(("127.0.0.1", port)))
        connections = [self.connect() for _ in range(160)]
        until(lambda: "connections are delayed" in node.log)
        self.assertEqual([probe(port, "/live") for _ in range(3)], [200] * 3)
        for connection in connections:
            connection.close()

    def test_lists_and_removals_are_limited(self) -> None:
        node = self.start()
        node.post("/append?region=eu", writes(range(1, 31), value="x" * 100_000) + writes(range(31, 331)))
        for query in "", "&from=1":
            self.assertIn(len(node.get(f"/batches?region=eu{query}").lines), [10, 11])
        self.assertEqual(len(node.get("/batches?region=eu&from=31").lines), 256)
        self.assertEqual(len(node.post("/drain?region=eu").json["entries"]), 7)
        removal = "/remove?region=eu&park=true" + "".join(f"&position={position}" for position in range(8, 264))
        self.assertIn(node.ask("POST", removal + "&position=264").status, [400, 413])
        self.assertEqual(node.post(removal).json["removed"], 256)
        self.assertIn(len(node.get("/dlq?region=eu&values=base64").lines), [10, 11])

    if THOROUGH:

        def test_the_default_timeouts_expire_in_order(self) -> None:
            self.start()
            stalled, poll, idle = self.connect(), self.connect(), self.connect()
            stalled.send(b"GET /")
            poll.send(request("GET /lead?after=9"))
            self.assertIn(b"30 seconds", stalled.reply().body)
            self.assertEqual(select.select([poll.socket, idle.socket], [], [], 60)[0], [poll.socket])
            self.assertEqual(poll.reply().status, 200)
            idle.socket.settimeout(120)
            self.assertEqual(idle.rest(), b"")

    def test_the_probes_answer_options_without_a_token(self) -> None:
        (self.directory / "tokens").write_text("operate 0123456789abcdef\n")
        self.node = self.local("--http-tokens", self.directory / "tokens")
        connection, paths = self.connect(), ["/live", "/health", "/ready", "/", "/state"]
        self.assertEqual([connection.ask(f"OPTIONS {path}").status for path in paths], [200, 200, 503, 503, 401])
        self.node.token = "0123456789abcdef"
        self.node.post("/configure", DEPLOYMENT)
        self.assertEqual([connection.ask(f"OPTIONS {path}").status for path in paths], [200, 200, 200, 200, 401])

    def test_requests_are_counted_by_route_and_status(self) -> None:
        node = self.start()
        for line in APPEND, APPEND, "POST /append?region=mars", "POST /one", "PUT /two":
            self.connect().ask(line, WRITE)
        self.connect().ask(APPEND, WRITE, "Content-Encoding: br")
        text = node.get("/metrics").text
        samples = dict(line.rsplit(" ", 1) for line in text.splitlines())
        append, other = 'method="POST",route="/append"', 'method="other",route="other"'
        for route, status, count in (append, 200, "2"), (append, 404, "1"), (append, 415, "1"), (other, 400, "2"):
            labels = f'{route},status="{status}"'
            self.assertEqual(samples[f"holdfast_http_requests_total{{{labels}}}"], count)
            buckets = [int(value) for name, value in samples.items() if f"seconds_bucket{{{labels}," in name]
            self.assertEqual((buckets, buckets[-1]), (sorted(buckets), int(count)))
            self.assertGreater(float(samples[f"holdfast_http_request_duration_seconds_sum{{{labels}}}"]), 0)
