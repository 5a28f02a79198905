"""A plug of the C library as a region's outbox, whose controller is a node."""

import contextlib
import http.client
import json
import pathlib
import ssl
import subprocess
from typing import Any

from harness import PROGRAMS, ROOT, ProgramTest, ask_socket, free_port, make_certificate, until, writes

TOKEN = "0123456789abcdef0123456789abcdef"
DEPLOYMENT = {"local": "us", "regions": ["us", "eu", "ap"], "leaseMs": 1000, "suspectAfterMs": 3_600_000}


class Outbox:
    """Drives Tests/CLibrary/outbox.c."""

    def __init__(self, process: subprocess.Popen[str], log: pathlib.Path) -> None:
        self._process = process
        self._log = log

    def call(self, line: str) -> Any:
        assert self._process.stdin and self._process.stdout
        print(line, file=self._process.stdin, flush=True)
        return json.loads(self._process.stdout.readline())

    def failures(self) -> list[str]:
        return [line for line in self._log.read_text().splitlines() if "A lease request failed" in line]


class OutboxTest(ProgramTest):
    def start_node(self) -> None:
        self.certificate = make_certificate(self.directory / "node.pem")
        (self.directory / "tokens").write_text(f"operate {TOKEN}\n")
        self.port = free_port()
        tls = [f"--http-certificate={self.certificate}", f"--http-key={self.certificate}"]
        command = [PROGRAMS / "holdfast-node", "store", f"--listen=127.0.0.1:{self.port}", "--http-tokens=tokens", *tls]
        node = self.enterContext(subprocess.Popen(command, cwd=self.directory, stderr=subprocess.DEVNULL))
        self.addCleanup(node.kill)
        until(lambda: self.post("/configure", DEPLOYMENT))

    def post(self, path: str, body: object) -> str | None:
        """The body of a successful response of the node."""
        context = ssl.create_default_context(cafile=self.certificate)
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=60, context=context)
        with contextlib.suppress(OSError), contextlib.closing(connection):
            text = body if isinstance(body, str) else json.dumps(body)
            connection.request("POST", path, text, {"Authorization": f"Bearer {TOKEN}"})
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else None
        return None

    def launch_outbox(self, region: str, sender: str | None = None) -> Outbox:
        prefix, program = self.directory / "library", self.directory / "outbox"
        if not program.exists():
            subprocess.run([ROOT / "Tools/build-library", "--from", PROGRAMS, prefix], check=True, capture_output=True)
            flags = [f"-I{prefix}/include", f"-L{prefix}/lib", f"-Wl,-rpath,{prefix}/lib", "-lholdfast", "-pthread"]
            subprocess.run(["cc", "-o", program, ROOT / "Tests/CLibrary/outbox.c", *flags], check=True)
        url = f"https://127.0.0.1:{self.port}"
        access = {"headers-file": "headers", "authority": "node.pem"}
        options = {
            "path": region,
            "cluster": region,
            "name": "n1",
            "controller": {"url": url + "/", "region": region} | access,
        }
        if sender:
            options["sinks"] = {"controller": {"url": f"{url}/append?except={sender}"} | access}
        log = self.directory / f"{region}.log"
        process = subprocess.Popen(
            [program, json.dumps(options)],
            cwd=self.directory,
            env={"no_proxy": "*"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self.enterContext(log.open("w")),
            text=True,
        )
        self.enterContext(process)
        self.addCleanup(process.kill)
        return Outbox(process, log)

    def start_outbox(self, region: str, sender: str | None = None) -> Outbox:
        outbox = self.launch_outbox(region, sender)
        outbox.call("create " + json.dumps({"local": region, "regions": [region, "controller"]}))
        return outbox

    def set_token(self, token: str) -> None:
        (self.directory / "new").write_text(f"Authorization: Bearer {token}\n")
        (self.directory / "new").rename(self.directory / "headers")

    def queued(self) -> dict[str, int]:
        health = json.loads(ask_socket(self.directory / "store", "health {}").removeprefix("ok "))
        return {row["region"]: row["entries"] for row in health["regions"]}

    def test_each_reason_for_a_failed_request_is_logged_once(self) -> None:
        self.start_node()
        self.set_token("wrong")
        outbox = self.start_outbox("su")
        until(lambda: "401" in outbox.call("begin")["message"])
        self.set_token(TOKEN)
        until(lambda: "404" in outbox.call("begin")["message"])
        self.assertIn("404", outbox.call("health {}")["lease"]["failure"])
        self.post("/control", 'configure {"add":["su"]}')
        until(lambda: outbox.call("begin").get("region") == "us")
        responses = [line for line in outbox.failures() if "answered" in line]
        self.assertEqual(len(responses), 2, responses)
        self.assertIn("'su'", responses[1])

    def test_a_switchover_waits_for_the_write_in_progress_and_for_the_outbox(self) -> None:
        self.start_node()
        self.set_token(TOKEN)
        us, eu = self.start_outbox("us", "us"), self.start_outbox("eu")
        until(lambda: us.call("begin").get("epoch") == 1)
        until(lambda: eu.call("begin").get("region") == "us")
        self.assertEqual(eu.call("begin")["code"], "notLeader")
        self.assertIn("holdfast_lease_held 0", metrics := eu.call("metrics {}")["text"])
        self.assertNotIn("holdfast_acting_primary", metrics)
        for request in ['lease {"region":"eu"}', 'fail {"region":"eu"}', "lead {}", 'set-lease {"leaseMs":1000}']:
            self.assertIn(f"127.0.0.1:{self.port}", eu.call(request)["message"])

        switchover = 'switchover {"region":"eu","withinMs":%d}'
        self.assertNotIn('"epoch":2', self.post("/control", switchover % 300) or "")
        us.call("end")
        self.assertIn('"epoch":2', self.post("/control", switchover % 60_000) or "")
        until(lambda: eu.call("begin").get("epoch") == 2)
        eu.call("commit")
        until(lambda: self.queued() == {"us": 1, "eu": 0, "ap": 1})

    def test_a_sink_that_names_another_sender_is_refused(self) -> None:
        self.start_node()
        self.set_token(TOKEN)
        outbox = self.launch_outbox("us", "eu")
        self.assertIn("except=us", outbox._process.communicate()[0])
        self.assertNotEqual(outbox._process.returncode, 0)

    def test_a_late_write_is_delivered_only_if_it_can_be_ordered(self) -> None:
        node = self.local()
        node.post("/configure", DEPLOYMENT)
        node.post("/fail?region=us&to=eu")
        for query, clock, accepted in [("", "", 0), ("", "7", 1), ("&commutes=true", "", 1)]:
            receipts = node.post(f"/append?except=us{query}", {"key": "k", "value": "v", "clock": clock}).json
            self.assertEqual([receipt["accepted"] for receipt in receipts], [accepted] * 2)
        self.assertEqual(
            [(row["dead"], row["needsResync"]) for row in node.get("/status").json["regions"]][-1], (1, True)
        )

    def test_an_append_goes_to_the_current_regions_except_its_sender(self) -> None:
        node = self.local()
        node.post("/configure", DEPLOYMENT)

        def receivers(number: int) -> list[str]:
            return [receipt["region"] for receipt in node.post("/append?except=us", writes([number])).json]

        self.assertEqual(sorted(receivers(1)), ["ap", "eu"])
        node.post("/control", 'configure {"remove":["ap"],"force":true}')
        self.assertEqual(receivers(2), ["eu"])
        self.assertTrue(ask_socket(node.directory, 'append {"except":"us"}\n' + writes([3])).startswith("ok"))
        for query, status in [("except=su", 404), ("except=us&region=eu", 400), ("", 400)]:
            self.assertEqual(node.ask("POST", f"/append?{query}", writes([4])).status, status, query)
        self.assertEqual([node.queue(region)["entries"] for region in ("us", "eu")], [0, 3])
        node.post("/control", 'configure {"remove":["eu"],"force":true}')
        self.assertEqual(node.ask("POST", "/append?except=us", writes([5])).json["error"]["field"], "except")
