"""Replicas with TLS, client certificates and tokens, and changes of those files while they run."""

import http.client
import os
import pathlib
import shutil
import ssl
import subprocess

from harness import (
    DEPLOYMENT,
    PROGRAMS,
    ROOT,
    SHORT_LOG,
    Node,
    ask,
    free_port,
    node_command,
    until,
    writes,
)
from test_restore import RestoringTest

FILES = ["--http-authority=ca.crt", "--http-certificate=tls.crt", "--http-key=tls.key", "--http-tokens=tokens"]


def create_credentials(directory: str = ".") -> ssl.SSLContext:
    """Writes certificates and tokens, and returns the context of a client that uses them."""
    subprocess.run([ROOT / "Packaging/create-credentials"], cwd=directory, capture_output=True, check=True)
    context = ssl.create_default_context(cafile=f"{directory}/ca.crt")
    context.load_cert_chain(f"{directory}/tls.crt", f"{directory}/tls.key")
    return context


def save_tokens(text: str, encoding: str = "utf-8", newline: str = "\n") -> None:
    pathlib.Path("next").write_text(text, encoding, newline=newline)
    os.replace("next", "tokens")


def status(node: Node, token: str, method: str = "GET", path: str = "/state", **headers: str) -> int:
    return ask(node.url, method, path, token=token, tls=node.tls, headers=headers).status


class CredentialTest(RestoringTest):
    def setUp(self) -> None:
        super().setUp()
        self.tls = create_credentials()
        self.tokens = dict(line.split() for line in pathlib.Path("tokens").read_text().splitlines())

    def guarded(self, *options: object, name: str = "r1") -> Node:
        port = free_port()
        options = (*FILES, "--http-clients=ca.crt", f"--advertise=localhost:{port}", *options)
        node = self.replica(*options, name=name, port=port, tls=self.tls)
        node.token = self.tokens["operate"]
        until(lambda: node.ask("POST", "/configure", DEPLOYMENT).status == 200)
        return node

    def test_a_client_needs_a_certificate_and_a_token_with_the_role_for_its_request(self) -> None:
        node = self.guarded()
        requests = [(0, "GET", path) for path in ("/state", "/metrics", "/status")]
        requests += [(1, "POST", "/heartbeat?region=eu"), (2, "POST", "/pause?region=eu")]
        for rank, role in enumerate(["read", "write", "operate"]):
            for needed, method, path in requests:
                expected = 200 if needed <= rank else 403
                self.assertEqual(status(node, self.tokens[role], method, path), expected, (role, path))
        for token in "", node.token[:-1], node.token[:-1] + "x", node.token.upper():
            self.assertEqual(status(node, token), 401, token)
        self.assertEqual((status(node, "", Authorization="Bearer "), status(node, "", path="/live")), (401, 200))
        proxied = {"Host": "holdfast.example", "Origin": "https://other.example"}
        self.assertEqual([status(node, token, **proxied) for token in (node.token, "")], [200, 403])
        for tls in ssl.create_default_context(cafile="ca.crt"), None:
            with self.assertRaises((OSError, http.client.HTTPException)):
                ask(node.url, "GET", "/live", tls=tls)
        self.assertEqual([token for token in self.tokens.values() if token[:16] in node.log], [])

        # The command 'status' takes the same files, and names the first one that is missing.
        command = ["status", "--node", node.url, "--format", "table"]
        self.assertIn("Status from r1", self.succeeds(node_command(*command, *FILES)))
        for count, code, advice in (0, 75, "--http-authority"), (1, 75, "--http-certificate"), (3, 77, "Bearer TOKEN"):
            outcome = node_command(*command, *FILES[:count])
            self.assertEqual((outcome.returncode, advice in outcome.stderr), (code, True), outcome.stderr)

    def test_changed_tokens_and_certificates_are_used_without_a_restart(self) -> None:
        node = self.guarded()
        for number, (encoding, mistake) in enumerate([("utf-8", ""), ("utf-8-sig", ""), ("utf-16", "admin\n")]):
            old, node.token = node.token, f"token-{number}-0123456789abcdef"
            save_tokens(f"# operate {old}\noperate {node.token} # on call\n{mistake}", encoding, "\r\n")
            until(lambda: status(node, node.token) == 200)
            self.assertEqual(status(node, old), 401, encoding)
        self.assertIn("line 3", node.get("/status").json["credentialsProblem"])
        # A mistake in the line of a token does not revoke it.
        save_tokens(f"operate {old}\nadmin {node.token}\n")
        until(lambda: "line 2 is not" in node.log)
        self.assertEqual(status(node, node.token), 200)

        save_tokens(f"operate {node.token}\n")
        os.mkdir("other")
        node.tls = create_credentials("other")
        for name in "ca.crt", "tls.crt", "tls.key":
            shutil.copy(f"other/{name}", name)

        def accepts_the_other_authority() -> bool:
            try:
                return status(node, node.token) == 200
            except OSError:
                return False

        until(accepts_the_other_authority)

    def test_replicas_fetch_deliveries_and_snapshots_from_each_other(self) -> None:
        region = f"--region=eu=http://127.0.0.1:{free_port()}/"
        first, second = (self.guarded(*SHORT_LOG, region, name=name) for name in ("r1", "r2"))
        # The follower learns this from the leader.
        until(lambda: all('"hasAddress":true' in node.get("/status").text for node in (first, second)))
        second.stop()
        shutil.rmtree(second.directory)
        count = self.trim_log(first)
        second.start()
        until(lambda: second.ask("GET", "/state").status == 200)
        self.assertEqual((second.queue("eu")["entries"], "Fetching a snapshot" in second.log), (count, True))

    def test_a_region_that_is_added_later_gets_its_writes_over_tls_and_with_a_token(self) -> None:
        server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile="ca.crt")
        server.load_cert_chain("tls.crt", "tls.key")
        server.verify_mode = ssl.CERT_REQUIRED
        receiver = self.receiver(tls=server)
        pathlib.Path("headers").write_bytes(b"Authorization: Bearer secret\r\n")
        files = {"headers": "headers", "authority": "ca.crt", "certificate": "tls.crt", "key": "tls.key"}
        options = [f"--region-{name}=ap={file}" for name, file in files.items()]
        options += [f"--region=eu=http://127.0.0.1:{free_port()}/", f"--region=ap={receiver.url}\r"]
        node = self.replica(*options, "--snapshot-every=1MiB", "--http-stall=1min")
        node.post("/configure", DEPLOYMENT | {"regions": ["us", "eu"]})
        node.post("/append?region=eu", writes([1]))
        # The replay is running once it has failed to reach eu.
        until(lambda: "A send failed" in node.log)
        node.post("/configure", DEPLOYMENT)
        node.post("/append?region=ap", writes([1, 2, 3]))
        until(lambda: node.queue("ap")["acknowledged"] == 3)
        self.assertEqual(set(receiver.received), {(f"k{n}", "Bearer secret") for n in (1, 2, 3)})


class GuideTest(RestoringTest):
    def test_the_deployment_with_tls_and_tokens_starts_as_written_and_refuses_a_client_without_them(self) -> None:
        page = (ROOT / "Documentation/Replicas.md").read_text().split("\n## TLS and tokens\n")[1]
        commands = page.split("```sh\n")[1].split("\n```\n")[0].replace("127.0.0.1:2379", self.etcd)
        # Only the ports differ, because other programs may use those of the page.
        ports = {"$n": "${ports[n]}"} | {str(number): str(free_port()) for number in (1, 2, 3)}
        for suffix, port in ports.items():
            commands = commands.replace(f"127.0.0.1:700{suffix}", f"127.0.0.1:{port}")
        os.mkdir(".build")
        os.symlink(PROGRAMS, ".build/release")
        os.symlink(ROOT / "Packaging", "Packaging")
        url = f"https://127.0.0.1:{ports['1']}/state"
        script = f"""
            trap 'kill $(jobs -p); wait' EXIT
            export no_proxy='*'
            ports=(- {ports["1"]} {ports["2"]} {ports["3"]})
            {commands}
            curl -qsk {url} || echo "no certificate"
            curl -qs --cacert ca.crt --cert tls.crt --key tls.key {url}
        """
        # Unlike the timeout of subprocess, this program also ends the replicas.
        outcome = subprocess.run(["timeout", "300", "bash", "-c", script], capture_output=True, text=True, check=False)
        for text in '"region":"eu","accepted":1', '"member":"r3"', "no certificate", '"code":"unauthorized"':
            self.assertIn(text, outcome.stdout, outcome.stderr)
