"""A client that openapi-python-client generates from /openapi.json."""

import importlib
import subprocess
import sys
from typing import Any
from unittest import mock

import httpx
from harness import DEPLOYMENT, ProgramTest, writes


class GeneratedClientTest(ProgramTest):
    def setUp(self) -> None:
        super().setUp()
        self.node = self.local()
        self.node.post("/configure", DEPLOYMENT)
        self.node.post("/fail?region=us&to=ap&force=true")

    def test_it_appends_a_batch_and_reads_every_list(self) -> None:
        (self.directory / "openapi.json").write_text(self.node.get("/openapi.json").text)
        operations = [each for path in self.node.get("/openapi.json").json["paths"].values() for each in path.values()]
        self.assertEqual(len({operation["operationId"] for operation in operations}), len(operations))
        (self.directory / "settings.yml").write_text("post_hooks: []")
        words = (
            "openapi_python_client generate --path openapi.json --config settings.yml --meta none --output-path made"
        )
        subprocess.run([sys.executable, "-m", *words.split()], cwd=self.directory, check=True)
        self.enterContext(mock.patch("sys.path", [*sys.path, str(self.directory)]))
        client = self.enterContext(importlib.import_module("made").Client(self.node.url))

        def call(operation: str, **arguments: object) -> Any:
            return importlib.import_module(f"made.api.default.{operation}").sync(client=client, **arguments)

        self.assertEqual(call("get_batches", region="eu"), [])
        write, numbers = importlib.import_module("made.models").Write, [2**53 + n for n in range(4)]
        body = [write(origin="us", incarnation=1, sequence=number, key="k", value="v") for number in numbers]
        self.assertEqual(call("post_append", region=["eu"], body=body[:3])[0].accepted, 3)
        self.assertEqual(call("post_append", region=["eu"], body=body[3])[0].accepted, 1)
        self.node.park("eu", 2)
        self.assertEqual([each.sequence for each in call("get_dlq", region="eu")], numbers[:2])
        self.assertEqual([each.sequence for each in call("get_batches", region="eu")], numbers[2:])
        self.assertEqual([each.to_dict() for each in call("get_history")], self.node.get("/history").lines)
        self.assertIn("holdfast_queue_entries", call("get_metrics"))

    def test_other_clients_get_json_lines_whatever_they_accept(self) -> None:
        self.node.post("/append?region=eu", writes(range(1, 5)))
        self.node.park("eu", 2)
        for path in "/batches?region=eu", "/dlq?region=eu", "/history?consistency=local":
            lines = self.node.get(path)
            self.assertEqual(
                (lines.type, lines.lines), ("application/jsonl", self.node.get(path + "&format=array").json)
            )
            asked = httpx.get(self.node.url + path, headers={"Accept": "application/json"}, timeout=60)
            self.assertEqual(asked.text, lines.text)
            self.assertEqual(self.node.ask("GET", path + "&format=xml").status, 400)
