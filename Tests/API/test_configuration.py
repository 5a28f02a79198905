"""The options and the configuration file: their mistakes, their secrets, and the deployment that they declare."""

import contextlib
import os
import pathlib
import random
import re
import shutil
import signal
import subprocess
import tomllib

from harness import (
    DEPLOYMENT,
    ROOT,
    SEED,
    ProgramTest,
    free_port,
    make_certificate,
    node_command,
    probe,
    tool,
    until,
    writes,
)

# The nodes that get this file have no deployment, so they never call its URL.
GOOD = '# Receivers\n[regions.eu]\nurl = "http://127.0.0.1:1/"\n'
DECLARED = '[deployment]\nlocal = "us"\nregions = [\n  "us",\n  "eu",\n]\nsuspectAfterMs = 3_600_000\n'
# The last line of each text has the mistake.
MISTAKES = {
    "[${REGION}]": "not valid TOML",
    "[{{ table }}]": "not valid TOML",
    "[[[regions.ap]]]": "not valid TOML",
    "[.regions.ap]": "not valid TOML",
    "[“regions”.ap]": "straight quotes",
    "[regions.eu]": "each key once",
    "<<<<<<< HEAD": "not valid TOML",
    'key = "secret': 'key = "value"',
    "key = secret": 'key = "value"',
    "key: secret": 'key = "value"',
    'key = "C:\\secret"': "not valid TOML",
    'key\u00a0= "secret"': "plain spaces",
    'headers = { A = "secret", }': "not valid TOML",
    'headers = { A = "secret ${HOLDFAST_UNSET}" }': "HOLDFAST_UNSET",
    'headers = { A = "${HOME:-secret}" }': "default",
    '[regions.eu.headers]\nA = """\nsecret"""\nB = 7': "header must",
    'headers_file = "secret"': "'headers-file'",
    'authority = "missing.pem"': "cannot be read",
    "[region.ap]": "[regions.NAME]",
    "[regions.ap]": "no 'url'",
    "west.url = 'http://127.0.0.1:1/'": '[regions."eu.west"]',
    "[regions]\nsa.east.one.url = 'http://127.0.0.1:1/'": '[regions."sa.east.one"]',
    '[regions.ap]\nurl = "ftp://user:secret@127.0.0.1/"': "'url' cannot be used",
    DECLARED + 'automaticFailover = "yes"': "true or false",
    DECLARED + "entriesMax = 1.5": "fraction",
    DECLARED + 'tiers = [["ap"]]': "'ap'",
}


class FileTest(ProgramTest):
    def file(self, text: str) -> pathlib.Path:
        (self.directory / "next").write_text(text)
        return (self.directory / "next").replace(self.directory / "regions.toml")


class ConfigurationTest(FileTest):
    def test_each_mistake_has_its_line_and_cause_and_shows_no_secret(self) -> None:
        for text, cause in MISTAKES.items():
            with self.subTest(text):
                outcome = node_command("check-config", self.file(GOOD + text + "\n\n# The end\n"))
                self.assertEqual(outcome.returncode, 64, outcome.stderr)
                self.assertIn(f"in line {len((GOOD + text).splitlines())}:", outcome.stderr)
                self.assertIn(cause, outcome.stderr)
                self.assertNotIn("secret", outcome.stderr)

    def test_valid_files_pass_however_they_were_saved(self) -> None:
        self.assertEqual(node_command("check-config", ROOT / "Packaging/regions.toml").returncode, 0)
        path = self.file("")
        for encoding in "utf-8-sig", "utf-16":
            path.write_text("regions.'eu'.url = 'http://127.0.0.1:1/'\n" + DECLARED, encoding, newline="\r\n")
            self.assertRegex(node_command("check-config", path).stdout, "URL: eu.\n.* of eu, us, with the primary us")

    def test_random_edits_end_with_a_verdict(self) -> None:
        dice = random.Random(SEED + 71)
        pieces = [*"[]{}\"'=.,#\\\n\t $0-+:é“\x7f\u2028", '"""', "[[", "${A}", "1979-05-27T", "0x", "\\u0000", "", ""]
        for _ in range(int(os.environ.get("HOLDFAST_FUZZ_FILES", "30"))):
            text = GOOD + 'headers = { A = "b" }\n' + DECLARED
            for _ in range(dice.randint(1, 3)):
                start = dice.randrange(len(text))
                piece = dice.choice([*pieces, "a."]) * dice.choice([1] * 9 + [20_000])
                text = text[:start] + piece + text[start + dice.randrange(3) :]
            outcome = node_command("check-config", self.file(text))
            with self.subTest(text[:400], seed=SEED):
                if outcome.returncode == 0:
                    tomllib.loads(text)
                else:
                    self.assertEqual(outcome.returncode, 64, outcome.stderr)
                    self.assertRegex(outcome.stderr, r"line \d+: ")

    def test_a_running_node_survives_what_aborts_the_parser_and_parses_each_text_once(self) -> None:
        node = self.local("--config", self.file(GOOD))
        self.file(GOOD + "[${REGION}]\n")
        until(lambda: "line 4" in node.problems())
        self.file(GOOD)
        until(lambda: "Reloaded" in node.log)

        def page_faults_of_children() -> int:
            return int(pathlib.Path(f"/proc/{node.process.pid}/stat").read_text().split()[10])

        before = page_faults_of_children()
        for count, number in enumerate([signal.SIGHUP, signal.SIGUSR1], 2):
            node.process.send_signal(number)
            until(lambda count=count: node.log.count("Reloaded") == count)
        self.assertEqual((before > 0, page_faults_of_children()), (True, before))
        self.file("[${REGION}]\n")
        self.assertEqual(node.stop(signal.SIGTERM), 0)
        node.launch()
        self.assertEqual(node.process.wait(60), 64)

    def test_secrets_come_from_the_environment(self) -> None:
        receiver = self.receiver()
        path = self.file('[regions.eu]\nurl = "${URL}"\nheaders.Authorization = "${TOKEN} $${TOKEN} $TOKEN"\n')
        node = self.local("--config", path, wrapper=["env", f"URL={receiver.url}", 'TOKEN=a"\\${URL}\n'])
        node.post("/configure", DEPLOYMENT)
        node.post("/append?region=eu", writes([1]))
        until(lambda: receiver.received)
        self.assertEqual(receiver.received[0], ("k1", 'a"\\${URL} ${TOKEN} $TOKEN'))

    def test_a_mistake_shows_the_variable_and_not_its_value(self) -> None:
        texts = [f'{GOOD}{key} = "${{HIDDEN}}"' for key in ("headers-file", "authority", "certificate", "key")]
        texts += [DECLARED.replace('"eu"', '"${HIDDEN}"'), DECLARED + 'tiers = [["${HIDDEN}"]]']
        for text in [*texts, DECLARED.replace('local = "us"', 'local = "${HIDDEN}"')]:
            for value in "-----BEGIN KEY-----\nsecret\n" * 20, "secret":
                with self.subTest(text, value=value):
                    outcome = node_command("check-config", self.file(text), HIDDEN=value)
                    self.assertIn("${HIDDEN}", outcome.stdout + outcome.stderr)
                    self.assertNotIn("secret", outcome.stdout + outcome.stderr)

    def test_a_failed_delivery_shows_the_variable_and_not_its_value(self) -> None:
        receiver, pem = self.receiver(), make_certificate(self.directory / "secret.pem")
        receiver.status = 400
        text = '[regions.eu]\nurl = "${EU}"\ncertificate = "${PEM}"\n[regions.ap]\nurl = "${HOW}://u:secret@${AP}/x"\n'
        closed = f"127.0.0.7:{free_port()}"
        variables = ["env", f"EU={receiver.url}/secret?secret", f"AP={closed}", f"PEM={pem}", "HOW=http"]
        node = self.local("--config", self.file(text), "--deployment", "us,eu,ap", wrapper=variables)
        node.post("/replay?region=eu", {"attemptsMax": 1, "exhausted": "park"})
        node.post("/append?region=eu&region=ap", writes([1]))
        until(lambda: node.queue("eu")["dead"] == 1 and "Delivery to ap" in node.problems())
        shown = node.log + "".join(node.get(path).text for path in ("/overview", "/metrics", "/dlq?region=eu"))
        for text in ("${EU} answered 400", "${HOW}://${AP}/x did not respond", 'path="${PEM}"'):
            self.assertIn(text, shown)
        self.assertEqual(re.findall(f"secret|127.0.0.7|:{receiver.server_port}", shown), [])

    def test_a_short_variable_leaves_other_text_alone(self) -> None:
        receiver = self.receiver()
        receiver.status = 400
        path = self.file(f'[regions.eu]\nurl = "{receiver.url}"\nheaders.Shard = "${{SHARD}}"\n')
        node = self.local("--config", path, "--deployment", "us,eu", wrapper=["env", "SHARD=1"])
        node.post("/append?region=eu", writes([1]))
        until(lambda: f"{receiver.url} answered 400" in node.problems())

    def test_a_secret_in_place_of_a_path_or_in_an_address_is_not_shown(self) -> None:
        pem, address = make_certificate(self.directory / "node.pem"), f"127.0.0.1:{free_port()}"
        run, secret = [self.directory / "store", "--listen", address], "-----BEGIN KEY-----\nsecret\n"
        replica, region = [*run, "--name=r1", f"--etcd={address}"], [*run, f"--region=eu=http://{address}/"]
        for setting, words in [
            ("--http-key", [*run, f"--http-certificate={pem}", f"--http-key={secret}"]),
            ("--http-key", [*run, f"--http-certificate={pem}", "--http-key", secret]),
            ("--http-tokens", [*run, "--http-tokens", "operate secret"]),
            ("of the configuration", [*run, "--config", 'url = "secret"']),
            ("--region-headers", [*region, "--region-headers", "eu=Authorization: secret"]),
            ("--region-key", [*region, f"--region-certificate=eu={pem}", f"--region-key=eu={secret}"]),
            ("key for etcd", [*replica, f"--certificate={pem}", f"--key={secret}"]),
            ("Endpoint 1", [*run, "--name=r1", "--etcd", f"root:secret,secret@{address}"]),
            ("--advertise", [*run, "--advertise", "ftp://root:secret@r1"]),
            (address, ["status", "--node", f"http://root:secret@{address}"]),
            ("'key'", ["check-config", self.file(f'{GOOD}certificate = "{pem}"\nkey = """{secret}"""')]),
        ]:
            outcome = node_command(*words)
            self.assertEqual((setting in outcome.stderr, "secret" in outcome.stderr), (True, False), outcome.stderr)
        variables = {"HOLDFAST_CERTIFICATE": str(pem), "HOLDFAST_KEY": secret}
        for outcome in (
            tool("queues", f"https://{address}", **variables),
            node_command("status", "--node", address, **variables),
        ):
            self.assertEqual(("HOLDFAST_KEY" in outcome.stderr, "secret" in outcome.stderr), (True, False), outcome)

    def test_the_units_reload_fails_unless_the_node_will_use_the_file(self) -> None:
        path = self.file(GOOD + 'headers.A = "${OLD}"\n')
        (tokens := self.directory / "tokens").write_text(f"operate {'x' * 16}\n")
        node = self.local("--config", path, "--deployment=us,eu", "--http-tokens", tokens, wrapper=["env", "OLD=1"])
        (line,) = re.findall(r"ExecReload=\S+ (check-config.*)", (ROOT / "Packaging/holdfast-node.service").read_text())
        words = line.replace("/etc/holdfast", str(self.directory)).replace("$MAINPID", str(node.process.pid)).split()
        for text, variables, cause in [
            ('headers.B = "${OLD}"', {"OLD": "1", "NEW": "2"}, ""),
            ('headers.B = "${OLD}"', {"OLD": "2"}, "started: OLD."),
            ('headers.B = "${NEW}"', {"NEW": "2"}, "started: NEW."),
            (DECLARED, {}, "--deployment is given too"),
        ]:
            self.file(GOOD + text)
            outcome = node_command(*words, **variables)
            self.assertEqual((outcome.returncode, cause in outcome.stderr), (64 if cause else 0, True), outcome.stderr)
        self.file(GOOD)
        tokens.write_text("operate")
        self.assertIn("--http-tokens is invalid", node_command(*words).stderr)

    def test_the_password_for_etcd_may_end_with_a_line_feed(self) -> None:
        etcdctl = ["etcdctl", "--endpoints", self.etcd]
        for words in (["user", "add", "root:a b "], ["user", "grant-role", "root", "root"], ["auth", "enable"]):
            until(
                lambda words=words: subprocess.run([*etcdctl, *words], capture_output=True, check=False).returncode == 0
            )
        node = self.replica("--user", "root", "--deployment", "us,eu", wrapper=["env", "ETCD_PASSWORD=a b \r\n"])
        until(lambda: probe(node.port, "/ready") == 200)


class OptionTest(ProgramTest):
    def setUp(self) -> None:
        super().setUp()
        self.enterContext(contextlib.chdir(self.directory))
        self.closed = f"127.0.0.1:{free_port()}"

    def test_an_invalid_name_is_refused_before_anything_is_created(self) -> None:
        outcome = node_command("r1", "--name", "r 1", "--etcd", self.closed)
        self.assertEqual((outcome.returncode, "--name" in outcome.stderr, os.listdir()), (64, True, []))

    def test_repeated_or_incomplete_options_and_addresses_with_a_comment_are_refused(self) -> None:
        replica = ["r1", "--name=r1", f"--listen=127.0.0.1:{free_port()}"]
        etcd, region = f"--etcd={self.closed}", f"--region=eu=http://{self.closed}/"
        for options in [
            [etcd, f"--etcd=127.0.0.1:{free_port()}"],
            [etcd, f"{region}a", f"{region}b"],
            [etcd, f"{region} # old"],
            [f"{etcd} # old"],
            [etcd, f"--advertise=http://{self.closed} # old"],
            [etcd, "--region-headers=eu=headers"],
        ]:
            self.assertEqual(node_command(*replica, *options).returncode, 64, options)
        # If the key were ignored, the connection to etcd would be unencrypted.
        outcome = node_command(*replica, etcd, "--key=key.pem")
        self.assertEqual((outcome.returncode, "both or neither" in outcome.stderr), (64, True), outcome.stderr)

    def test_a_directory_may_have_the_name_of_a_subcommand(self) -> None:
        for directory in "status", "run", "help", "./r1":
            outcome = node_command(directory, "--name", "r1", "--etcd", self.closed, "--listen", "nowhere")
            self.assertEqual(outcome.returncode, 64)
            self.assertRegex(outcome.stderr, "'nowhere'.*HOST:PORT")
        outcome = node_command("status", "--node", self.closed)
        self.assertEqual((outcome.returncode, f"http://{self.closed}" in outcome.stderr), (75, True))

    def test_a_replica_warns_if_other_machines_can_reach_it_without_tls_or_tokens(self) -> None:
        self.require_namespaces()
        # The invalid region ends the program before it listens, and the namespace has no network.
        replica = ["r1", "--name=r1", f"--etcd={self.closed}", "--allow-anonymous", "--region=eu"]
        for host, is_exposed in ("192.0.2.1", True), ("127.0.0.1", False):
            outcome = node_command(*replica, f"--listen={host}:7001", wrapper=["unshare", "-rn"])
            self.assertEqual((outcome.returncode, "everyone who reaches it" in outcome.stderr), (64, is_exposed))


class DeclaredDeploymentTest(FileTest):
    def test_it_is_only_a_starting_point(self) -> None:
        for start in self.local, self.replica:
            node = start("--config", self.file(DECLARED + "entriesMax = 2\n"))
            until(lambda node=node: probe(node.port, "/ready") == 200)
            node.post("/append?region=eu", writes([1, 2]))
            before = node.get("/configuration").json
            node.stop(signal.SIGTERM)
            self.file(DECLARED.replace("eu", "ap"))
            node.start()
            self.assertEqual(node.ask("POST", "/append?region=eu", writes([3])).status, 507)
            self.assertEqual(node.get("/configuration").json, before)
            until(lambda node=node: "regions us,eu, not us,ap" in node.log)
            self.file(DECLARED + "automaticFailover = true\nentriesMax = 3\n")
            until(lambda node=node: "automaticFailover false, not true; other limits for" in node.log)
            self.assertIn("automaticFailover false, not true", node.problems())
            node.post("/configure", {"automaticFailover": True, "entriesMax": 3, "historyCapacity": 99})
            self.assertNotIn("declares", node.problems())

    def test_of_replicas_that_declare_at_once_only_one_succeeds(self) -> None:
        path = self.file("")
        nodes = [self.replica("--config", path, name=name, wrapper=["env", f"OWN={name}"]) for name in ["r1", "r2"]]
        for node in nodes:
            node.stop(signal.SIGTERM)
        self.file(DECLARED.replace("eu", "${OWN}"))
        for node in nodes:
            node.launch()
        until(lambda: all(probe(node.port, "/ready") == 200 for node in nodes))
        until(lambda: any("Created the declared" in node.log for node in nodes))
        winners = [node.directory.name for node in nodes if "Created the declared" in node.log]
        self.assertCountEqual(nodes[0].get("/configuration").json["regions"], ["us", *winners])

    def test_it_never_replaces_a_missing_store(self) -> None:
        store = self.directory / "store"
        tool("init", store, "--local", "us", "--regions", "us,eu")
        for name, code in ("data.mdb", 66), ("LOCK", 73):
            (store / name).unlink()
            outcome = node_command(store, "--listen", f"127.0.0.1:{free_port()}", "--deployment", "us,eu")
            self.assertEqual((outcome.returncode, (store / "data.mdb").exists()), (code, False), outcome.stderr)

    def test_it_never_replaces_a_missing_log(self) -> None:
        node = self.replica("--deployment", "us,eu")
        until(lambda: probe(node.port, "/ready") == 200)
        node.post("/append?region=eu", writes([1]))
        node.stop(signal.SIGTERM)
        with self.etcd_outage():
            shutil.rmtree(self.directory / "etcd")
            node.launch()
            until(lambda: probe(node.port, "/state?consistency=local") == 200)
        self.assertEqual((node.process.wait(60), "logWentBack" in node.log), (1, True))
        self.assertEqual(re.findall(r'"key":"(\w+)"', tool("records", node.directory).stdout), ["k1"])
        status = self.replica(name="r2").get("/status").json
        self.assertEqual((status["epoch"], [row["member"] for row in status["replicas"]]), (None, ["r2"]))
