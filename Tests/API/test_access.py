"""Who may use a node under its defaults, and where a client sends its token."""

import contextlib
import http.client
import json
import os
import signal
import socket
import subprocess
import sys

from harness import ROOT, Node, ProgramTest, free_port, make_certificate, node_command, tool, until, writes

TOKEN = "0123456789abcdef"
NOBODY = 65534


class AccessTest(ProgramTest):
    def queued(self, *options: object, host: str = "127.0.0.1") -> Node:
        node = Node(self.directory / f"node-{free_port()}", "--deployment=us,eu", *options, host=host)
        self.addCleanup(node.stop)
        node.token = TOKEN
        until(lambda: node.ask("GET", "/ready").status == 200)
        node.post("/append?region=eu", writes([1, 2, 3]))
        return node

    def require_root(self) -> None:
        if os.geteuid() != 0:
            self.skipTest("Only root can act as another user.")

    def status_for_nobody(self, url: str, *options: str) -> int:
        command = ["curl", "-qgs", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", *options, url]
        return int(subprocess.run(command, user=NOBODY, capture_output=True, text=True, check=False).stdout)

    def test_another_user_gets_only_the_probes_and_the_metrics(self) -> None:
        self.require_root()
        node = self.queued()
        for path in "/batches?region=eu", "/status", "/unknown":
            self.assertEqual(self.status_for_nobody(node.url + path), 403, path)
        self.assertEqual(self.status_for_nobody(f"{node.url}/drain?region=eu", "-d", ""), 403)
        for path in "/live", "/ready", "/health", "/metrics":
            self.assertEqual(self.status_for_nobody(node.url + path), 200, path)
        self.assertEqual(node.queue("eu")["entries"], 3)

    def test_a_client_that_has_closed_its_socket_does_not_count_as_root(self) -> None:
        self.require_root()
        node = self.queued()
        request = r"POST /acknowledge?region=eu&through=3 HTTP/1.1\r\nHost: localhost\r\n\r\n"
        script = f'exec 3<>/dev/tcp/127.0.0.1/{node.port}; printf "{request}" >&3'
        node.process.send_signal(signal.SIGSTOP)
        subprocess.run(["bash", "-c", script], user=NOBODY, check=True)
        node.process.send_signal(signal.SIGCONT)
        until(lambda: any('route="/acknowledge"' in name for name in node.metrics()))
        self.assertEqual(node.queue("eu")["entries"], 3)

    def test_tokens_or_the_flag_let_another_user_in(self) -> None:
        self.require_root()
        (tokens := self.directory / "tokens").write_text(f"operate {TOKEN}\n")
        for option in f"--http-tokens={tokens}", "--allow-anonymous":
            url = self.queued(option).url + "/batches?region=eu"
            self.assertEqual(self.status_for_nobody(url, "-H", f"Authorization: Bearer {TOKEN}"), 200, option)

    def test_a_proxy_does_not_pass_on_the_access_of_its_own_user(self) -> None:
        def status(node: Node, method: str, path: str, headers: dict[str, str]) -> int:
            with contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.port)) as connection:
                connection.request(method, path, headers=headers)
                return connection.getresponse().status

        node = self.queued()
        for name in "Forwarded", "via", "X-Real-IP", "X-Forwarded-For", "x-forwarded-proto", "X-FORWARDED-HOST":
            self.assertEqual(status(node, "POST", "/drain?region=eu", {name: "a"}), 403, name)
            for path in "/live", "/ready", "/health", "/metrics":
                self.assertEqual(status(node, "GET", path, {name: "a"}), 200, name)
        self.assertEqual(node.queue("eu")["entries"], 3)
        self.assertEqual(status(node, "GET", "/state", {"X-Request-ID": "a", "X-Amzn-Trace-Id": "a"}), 200)
        (tokens := self.directory / "tokens").write_text(f"operate {TOKEN}\n")
        headers = {"X-Forwarded-For": "a", "Authorization": f"Bearer {TOKEN}"}
        for option in f"--http-tokens={tokens}", "--allow-anonymous":
            self.assertEqual(status(self.queued(option), "POST", "/drain?region=eu", headers), 200, option)

    def test_needs_tokens_only_as_the_user_that_stands_for_all_outside_its_namespace(self) -> None:
        self.require_root()
        self.require_namespaces()
        (tokens := self.directory / "tokens").write_text(f"operate {TOKEN}\n")
        as_nobody = ["unshare", f"--map-user={NOBODY}"]
        for wrapper in as_nobody, ["unshare", "--user"]:
            outcome = node_command(self.directory / "store", "--listen", f"127.0.0.1:{free_port()}", wrapper=wrapper)
            self.assertEqual(outcome.returncode, 64)
            self.assertRegex(outcome.stderr, f"user {NOBODY}.*--http-tokens")
            self.assertFalse((self.directory / "store").exists())
        node = self.local(f"--http-tokens={tokens}", name="guarded", wrapper=as_nobody)
        self.assertEqual(self.status_for_nobody(node.url + "/status"), 401)
        node = self.local(name="mapped", wrapper=["unshare", "--map-user=1000"])
        self.assertEqual((node.ask("GET", "/status").status, self.status_for_nobody(node.url + "/status")), (200, 403))

    def test_nobody_is_an_ordinary_user_outside_a_namespace(self) -> None:
        self.require_root()
        with open("/proc/self/uid_map") as ranges:
            if ranges.read().split()[2] != str(2**32 - 1):
                self.skipTest("This test must not run in a user namespace.")
        # The capability lets it reach the program and the test's directory.
        capability = ["--inh-caps=+dac_override", "--ambient-caps=+dac_override"]
        node = self.local(wrapper=["setpriv", f"--reuid={NOBODY}", *capability])
        self.assertEqual(self.status_for_nobody(node.url + "/status"), 200)

    def test_the_own_user_is_recognised_on_a_socket_for_ipv6(self) -> None:
        node = self.queued()
        try:
            connection = socket.create_connection(("::ffff:127.0.0.1", node.port))
        except OSError:
            return
        with connection:
            connection.sendall(b"GET /state HTTP/1.0\r\n\r\n")
            self.assertIn(b" 200 ", connection.recv(20))

    def test_does_not_listen_beyond_loopback_without_tokens(self) -> None:
        outcome = node_command(self.directory / "store", "--listen", f"0.0.0.0:{free_port()}")
        self.assertEqual(outcome.returncode, 64)
        self.assertRegex(outcome.stderr, "--http-tokens.*--allow-anonymous")
        self.assertFalse((self.directory / "store").exists())

    def test_a_consumer_takes_nothing_from_a_queue_that_the_node_delivers(self) -> None:
        node = self.queued(f"--region=eu=http://127.0.0.1:{free_port()}/")
        paths = "/acknowledge?region=eu&through=1", "/drain?region=eu&max=1"
        self.assertEqual([node.ask("POST", path).status for path in paths], [409, 409])
        self.assertEqual(node.queue("eu")["entries"], 3)
        node.post("/pause?region=eu")
        self.assertEqual([node.ask("POST", path).status for path in paths], [200, 200])
        self.assertEqual(node.queue("eu")["entries"], 1)

    def test_a_client_with_an_authority_sends_no_token_over_plain_http(self) -> None:
        node = self.queued()
        variables = {"HOLDFAST_AUTHORITY": str(make_certificate(self.directory / "ca.pem")), "HOLDFAST_TOKEN": TOKEN}
        script = f"import holdfast; holdfast.Client('{node.url}').primary()"
        environment = os.environ | variables | {"PYTHONPATH": str(ROOT / "Tools/python/src")}
        for outcome in (
            tool("queues", node.url, **variables),
            node_command("status", "--node", node.url, **variables),
            subprocess.run(
                [sys.executable, "-Bc", script], env=environment, capture_output=True, text=True, check=False
            ),
        ):
            self.assertNotEqual(outcome.returncode, 0)
            self.assertIn("token unencrypted", outcome.stderr)
        outcome = node_command("status", "--node", node.url.removeprefix("http://"), **variables)
        self.assertIn("https://", outcome.stderr)

    def test_a_forwarded_connection_needs_a_name_that_no_web_site_can_have(self) -> None:
        if not os.environ.get("IN_NAMESPACE"):
            self.require_namespaces()
            script = 'ip link set lo up && ip address add 10.0.0.1/32 dev lo && exec "$@"'
            command = ["unshare", "-rn", "sh", "-c", script, "-", sys.executable, "-Bm", "unittest", self.id()]
            environment = os.environ | {"IN_NAMESPACE": "1"}
            outcome = subprocess.run(
                command, cwd=ROOT / "Tests/API", env=environment, capture_output=True, text=True, check=False
            )
            return self.assertEqual(outcome.returncode, 0, outcome.stderr)
        node = self.queued("--allow-anonymous", "--advertise=queues.example:7001", host="10.0.0.1")
        cases = {"rebound.example": "foreignHost", "holdfast:7001": None, "queues.example": None, "localhost": None}
        for host, code in cases.items():
            with contextlib.closing(http.client.HTTPConnection("10.0.0.1", node.port)) as connection:
                connection.request("GET", "/state", headers={"Host": host})
                self.assertEqual(json.load(connection.getresponse()).get("error", {}).get("code"), code, host)
        return None
