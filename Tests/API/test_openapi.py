"""schemathesis sends requests that it derives from /openapi.json, and compares the responses with that document."""

import json
import os
import pathlib
import subprocess
import sys

from harness import DEPLOYMENT, SEED, Node, ProgramTest, selected, writes

# Most random names would only be refused as unknown regions. 507 is the right response once a random limit is reached.
CONFIGURATION = """
[parameters]
"query.region" = "eu"

[checks.not_a_server_error]
expected-statuses = ["2xx", "4xx", "507"]
"""
CHECKS = "not_a_server_error,status_code_conformance,content_type_conformance,response_schema_conformance"


class OpenAPITest(ProgramTest):
    def check(self, node: Node) -> None:
        node.post("/configure", DEPLOYMENT)
        node.post("/append?region=eu", writes(range(1, 100)))
        node.park("eu", 5)
        document = node.get("/openapi.json").json
        # These parameters make a request wait for an epoch or an index that never comes.
        for methods in document["paths"].values():
            for operation in methods.values():
                waits = ["after", "index", "consistency"]
                operation["parameters"] = [row for row in operation["parameters"] if row["name"] not in waits]
        (self.directory / "openapi.json").write_text(json.dumps(document))
        (self.directory / "schemathesis.toml").write_text(CONFIGURATION)
        options = f"--checks {CHECKS} --phases coverage,fuzzing --seed {SEED + 52} --request-timeout 60 --max-examples"
        command = [pathlib.Path(sys.executable).with_name("schemathesis"), "run", "openapi.json", "--url", node.url]
        command += [*options.split(), os.environ.get("HOLDFAST_FUZZ_EXAMPLES", "5")]
        outcome = subprocess.run(command, cwd=self.directory, capture_output=True, text=True, timeout=900, check=False)
        self.assertEqual(outcome.returncode, 0, outcome.stdout + outcome.stderr)

    def test_the_responses_match_the_document(self) -> None:
        for start in selected([self.local, self.replica]):
            with self.subTest(setup=start.__name__):
                self.check(start())
