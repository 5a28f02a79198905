"""The certificates of create-credentials, their expiry, and their renewal."""

import contextlib
import http.client
import json
import ssl
import subprocess
from typing import Any

from harness import PROGRAMS, ROOT, ProgramTest, Sickness, free_port, node_command, until

LEAF = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost"


class CertificateTest(ProgramTest):
    def shell(self, script: str) -> None:
        subprocess.run(["bash", "-ec", script], cwd=self.directory, capture_output=True, check=True)

    def issue(self, name: str, days: int, more: str = "-addext keyUsage=keyCertSign", wrapper: str = "") -> None:
        self.shell(
            f"{wrapper} openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN={name} "
            f"-days {days} -keyout {name}.key -out {name}.pem {more}"
        )

    def serve(
        self,
        authority: str,
        certificate: str,
        key: str,
        *more: str,
        wrapper: list[str] | None = None,
        names_authority: bool = True,
    ) -> None:
        self.port, self.authority = free_port(), self.directory / authority
        words = f"data-{self.port} --listen 127.0.0.1:{self.port} --deployment us,eu"
        words += f" --http-authority {authority}" if names_authority else ""
        words += f" --http-certificate {certificate} --http-key {key}"
        command = [*(wrapper or []), PROGRAMS / "holdfast-node", *words.split(), *more]
        node = self.enterContext(subprocess.Popen(command, cwd=self.directory, stderr=subprocess.DEVNULL))
        self.addCleanup(node.kill)

        def is_ready() -> bool:
            assert node.poll() is None
            with contextlib.suppress(ConnectionRefusedError):
                return bool(self.get("/ready")["ready"])
            return False

        until(is_ready)

    def get(self, path: str) -> Any:
        context = ssl.create_default_context(cafile=self.authority)
        # This is the default since Python 3.13.
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        with contextlib.closing(http.client.HTTPSConnection("localhost", self.port, context=context)) as client:
            client.request("GET", path)
            return json.load(client.getresponse())

    def days_left(self) -> dict[str, int]:
        return {row["path"]: round(row["validMs"] / 86_400_000) for row in self.get("/status")["certificates"]}

    def kinds(self) -> list[str]:
        return [row["kind"] for row in self.get("/overview")["problems"]]

    def create_credentials(self, *hosts: str) -> int:
        command = [ROOT / "Packaging/create-credentials", *hosts]
        return subprocess.run(command, cwd=self.directory, capture_output=True, check=False).returncode

    def files(self) -> dict[str, bytes]:
        return {path.name: path.read_bytes() for path in self.directory.iterdir()}

    def test_a_strict_client_accepts_those_of_the_script_and_a_single_node_has_no_problem(self) -> None:
        self.assertEqual(self.create_credentials("node.example", "192.0.2.1", "::1"), 0)
        self.assertEqual({path.stat().st_mode & 0o777 for path in self.directory.iterdir()}, {0o600})
        for check in "-verify_hostname node.example", "-verify_ip 192.0.2.1", "-verify_ip ::1":
            self.shell(f"openssl verify -CAfile ca.crt {check} tls.crt")
        self.serve("ca.crt", "tls.crt", "tls.key")
        self.assertEqual((self.days_left(), self.kinds()), ({"ca.crt": 3650, "tls.crt": 365}, []))

    def test_the_script_overwrites_nothing_and_renews_with_the_same_authority(self) -> None:
        self.assertEqual(self.create_credentials(), 0)
        before = self.files()
        self.assertEqual((self.create_credentials(), self.files()), (73, before))
        self.shell("rm tls.crt tls.key")
        self.assertEqual(self.create_credentials(), 0)
        self.assertEqual({name for name, _ in self.files().items() - before.items()}, {"tls.crt", "tls.key"})
        self.shell("openssl verify -CAfile ca.crt tls.crt; rm tls.crt tls.key ca.crt tokens")
        self.assertEqual((self.create_credentials(), self.files()), (66, {"ca.key": before["ca.key"]}))

    def test_the_script_creates_nothing_for_an_invalid_host(self) -> None:
        for host, status in ("a,b", 64), ("192.0.2.1:7001", 64), ("192.0.2.256", 1):
            self.assertEqual((self.create_credentials(host), self.files()), (status, {}))

    def test_a_replica_does_not_start_with_a_certificate_that_its_own_client_rejects(self) -> None:
        self.enterContext(contextlib.chdir(self.directory))
        for name in "ca", "other":
            self.issue(name, 2)
        self.issue("node", 2, LEAF)
        self.shell("openssl req -x509 -newkey ed25519 -nodes -subj /CN=r1 -out ed.pem -keyout ed.key")
        replica = ["r1", "--name=r1", f"--etcd=127.0.0.1:{free_port()}", f"--listen=127.0.0.1:{free_port()}"]
        for authority, name, cause in ("ed", "ed", "Ed25519"), ("other", "node", "does not accept"):
            files = f"--http-authority={authority}.pem --http-certificate={name}.pem --http-key={name}.key"
            outcome = node_command(*replica, *files.split())
            self.assertEqual((outcome.returncode, cause in outcome.stderr), (64, True), outcome.stderr)

    def test_every_authority_is_reported_before_it_expires(self) -> None:
        for name, days in ("ca", 2), ("region", 3), ("other", 300):
            self.issue(name, days)
        self.issue("node", 365, LEAF)
        self.shell("cat other.pem region.pem >bundle.pem")
        region = ["--region", f"eu={self.receiver().url}", "--region-authority", "eu=bundle.pem"]
        self.serve("ca.pem", "node.pem", "node.key", *region)
        self.assertEqual(self.days_left(), {"ca.pem": 2, "bundle.pem": 3, "node.pem": 365})
        self.assertEqual(self.kinds(), ["certificate"] * 2)

    def test_a_node_without_an_authority_keeps_its_certificate_if_the_new_one_has_wrong_dates(self) -> None:
        self.issue("ca", 400)
        self.issue("node", 30, LEAF)
        self.serve("ca.pem", "node.pem", "node.key", names_authority=False)
        clock = Sickness(self.directory, "issuer")
        for days, fault in (-10, "has expired"), (10, "is not valid yet"):
            clock.set(clock_offset_seconds=days * 86_400)
            self.issue("next", 5, LEAF, " ".join(clock.wrapper))
            self.shell("mv next.key node.key; mv next.pem node.pem")
            until(lambda fault=fault: fault in self.get("/status").get("credentialsProblem", ""))
            self.assertEqual(self.days_left(), {"node.pem": 30})

    def test_a_certificate_that_is_not_valid_yet_is_used_once_it_is(self) -> None:
        clock = Sickness(self.directory, "node")
        clock.set(clock_offset_seconds=-3600)
        in_the_past = " ".join(clock.wrapper)
        self.issue("ca", 400, wrapper=in_the_past)
        self.issue("node", 5, LEAF, in_the_past)
        self.serve("ca.pem", "node.pem", "node.key", wrapper=clock.wrapper)
        self.issue("next", 365, LEAF)
        self.shell("mv next.key node.key; mv next.pem node.pem")
        until(lambda: "does not accept" in self.get("/status").get("credentialsProblem", ""))
        self.assertEqual(self.days_left()["node.pem"], 5)
        clock.set()
        until(lambda: self.days_left()["node.pem"] == 365)
        self.assertEqual(self.kinds(), [])
