"""The tool tells a proxy's responses from the node's, and downloads each row only once."""

import json
import random
import shlex

from harness import DEPLOYMENT, SEED, ProgramTest, free_port, tool, writes
from reverse_proxy import ReverseProxy

HTML = {"Content-Type": "text/html"}


class ToolByProxyTest(ProgramTest):
    def setUp(self) -> None:
        super().setUp()
        self.node = self.local()
        self.node.post("/configure", DEPLOYMENT)
        self.proxy = self.enterContext(ReverseProxy(self.node.port))

    def test_the_node_is_not_blamed_for_the_response_of_a_proxy(self) -> None:
        for reply, status, cause in [
            ((200, HTML, b"<form>"), 77, "login"),
            ((200, {}, b"OK"), 78, "proxy"),
            ((302, {"Location": "/sso?ticket=secret"}, b""), 78, "/sso"),
            ((401, HTML | {"WWW-Authenticate": "Basic"}, b""), 77, "login"),
            ((401, {}, b'{"error":{"code":"expired","message":"Sign in."}}'), 77, "login"),
            ((403, HTML, b""), 77, "firewall"),
            ((404, HTML, b""), 78, "proxy's routes"),
            ((407, HTML, b""), 77, "login"),
            ((500, HTML, b""), 75, "a proxy returned"),
        ]:
            with self.subTest(reply):
                self.proxy.intercept = lambda _path, _body, reply=reply: reply
                outcome = tool("queues", self.proxy.url)
                self.assertEqual((outcome.returncode, cause in outcome.stderr), (status, True), outcome.stderr)
                self.assertNotRegex(outcome.stderr, "update the node|node rejected|secret")

    def test_a_login_page_is_no_backup(self) -> None:
        self.proxy.intercept = lambda path, _: (200, HTML, b"<form>") if path == "/backup" else None
        outcome = tool("backup", self.proxy.url, "--to", self.directory / "backup")
        self.assertEqual((outcome.returncode, "login" in outcome.stderr), (77, True), outcome.stderr)
        self.assertEqual(list(self.directory.glob("*backup*")), [])

    def test_a_change_is_in_doubt_after_an_error_of_the_proxy(self) -> None:
        self.proxy.intercept = lambda _, body: (500, HTML, b"") if body.startswith(b"pause") else None
        outcome = tool("region", "pause", self.proxy.url, "eu")
        self.assertEqual((outcome.returncode, "outcome is unknown" in outcome.stderr), (74, True), outcome.stderr)

    def test_a_body_limit_is_named_with_the_lines_that_are_queued(self) -> None:
        self.proxy.intercept = lambda _, body: (413, HTML, b"") if len(body) > 100_000 else None
        seeded = random.Random(SEED)
        lines = writes(range(1, 257)) + "".join(writes([n], value=seeded.randbytes(999).hex()) for n in range(257, 501))
        outcome = tool("append", self.proxy.url, "--region", "eu", stdin=lines)
        self.assertRegex(outcome.stderr, "too large.*lines 257 to 500.*earlier lines are queued.*--batch")
        self.assertEqual(self.node.queue("eu")["entries"], 256)
        tool("append", self.proxy.url, "--region", "eu", "--batch", 20, stdin=lines)
        self.assertEqual(self.node.queue("eu")["entries"], 500)

    def test_a_proxy_from_the_environment_is_named_if_it_is_used(self) -> None:
        self.proxy.upstream, away = None, f"http://127.0.0.1:{free_port()}"
        unset = dict.fromkeys(["http_proxy", "all_proxy", "ALL_PROXY", "no_proxy", "NO_PROXY"], "")
        for variable, url in [("http_proxy", self.proxy.url), ("http_proxy", away), ("ALL_PROXY", self.proxy.url)]:
            error = tool("queues", self.node.url, **unset | {variable: url.replace("//", "//user:secret@")}).stderr
            self.assertIn(variable, error)
            self.assertNotIn("secret", error)
        self.assertNotIn("proxy", tool("queues", away, http_proxy=self.proxy.url, no_proxy="a, 127.0.0.1").stderr)

    def test_an_address_without_a_scheme_is_recognised(self) -> None:
        for address in (f"{host}:{self.node.port}" for host in ["127.0.0.1", "localhost", "[::1]"]):
            for words in [("queues", address), ("doctor", address), ("region", "pause", address, "eu")]:
                outcome = tool(*words)
                self.assertEqual((outcome.returncode, f"http://{address}" in outcome.stderr), (66, True), outcome)
                self.assertNotIn("holdfast init", outcome.stderr)
        self.assertIn("holdfast init", tool("queues", "missing.store").stderr)

    def test_a_scan_downloads_each_row_once(self) -> None:
        seeded = random.Random(SEED)
        lines = "".join(writes([n], value=seeded.randbytes(2000).hex()) for n in range(1, 2001))
        tool("append", self.node.directory, "--region", "eu", "--batch", 50, stdin=lines)
        queues = map(json.loads, tool("queues", self.node.directory, "--format", "jsonl").stdout.splitlines())
        stored = sum(queue["storedBytes"] for queue in queues)
        for command in ["stats", "records", "records --reverse", "park --key k1000 --yes"]:
            with self.subTest(command):
                self.proxy.downloaded = 0
                outcome = tool(*shlex.split(command), self.proxy.url, "--region", "eu")
                self.assertEqual(outcome.returncode, 0, outcome.stderr)
                # Base64 adds a third.
                self.assertIn(self.proxy.downloaded, range(stored, stored * 7 // 4))
