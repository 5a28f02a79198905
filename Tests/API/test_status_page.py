"""The status page in a browser, on a desktop and on a phone in dark mode."""

import json
import subprocess
import sys
import urllib.parse

from harness import DEPLOYMENT, ROOT, Node, ProgramTest, until, writes
from test_advice import run

READ, OPERATE = "r" * 16, "o" * 16
# The names of regions cannot have markup, but they can be long, or mean something to JavaScript.
LONG_NAME = "W" * 63
MARKUP = '<img src=x onerror="alert(1)"></p><b>'


class StatusPageTest(ProgramTest):
    def troubled(self, *options: object) -> Node:
        """Starts a replica with a paused region, and a region that refuses a write."""
        receiver = self.receiver()
        receiver.refusals = {"k1": "no\x1b[2J\ncritical"}
        node = self.replica("--region", f"__proto__={receiver.url}", *options, name="toString")
        node.token = OPERATE if options else ""
        deployment = DEPLOYMENT | {"local": "constructor", "regions": ["constructor", "__proto__", LONG_NAME]}
        until(lambda: node.ask("POST", "/configure", deployment).status == 200)
        node.post(f"/pause?region={LONG_NAME}&reason={urllib.parse.quote(MARKUP)}")
        node.post(f"/append?region=__proto__&region={LONG_NAME}", writes([1]))
        until(lambda: "refuses position 1" in node.problems())
        return node

    def check_page(self, node: Node, token: str = "") -> str:
        """Returns the command that the page's last button has copied."""
        command = [sys.executable, ROOT / "Tests/EtcdTests/Cluster/browser.py", f"{node.url}/", token]
        seen = json.loads(subprocess.check_output(command))
        self.assertEqual((seen["errors"], "constructor" in seen["before"]), ([], False))
        self.assertEqual([view["isDark"] for view in seen["views"]], [False, True])
        texts = [f"Paused: {MARKUP}", "toString", LONG_NAME, "1 write queued", "Length 1", "failed send"]
        for view in seen["views"]:
            self.assertEqual((view["primary"], view["fits"], view["hasForeignFiles"]), ("constructor", True, False))
            self.assertEqual({"polyline", "img", "b"}.intersection(view["tags"]), {"polyline"})
            for text in *texts, "Delivery is failing (refused":
                self.assertIn(text, view["text"])
        return seen["copied"]

    def test_it_shows_everything_as_text_and_its_command_runs_as_copied(self) -> None:
        node = self.troubled()
        command = self.check_page(node)
        self.assertRegex(command, rf"^curl .*{node.url}/replay\?region=__proto__")
        self.assertEqual(json.loads(run(command))["exhausted"], "parkKey")

    def test_it_shows_nothing_without_a_token_and_copies_no_command_that_would_need_one(self) -> None:
        (tokens := self.directory / "tokens").write_text(f"read {READ}\noperate {OPERATE}\n")
        self.assertEqual(self.check_page(self.troubled("--http-tokens", tokens), READ), "")
