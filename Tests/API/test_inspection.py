"""What the tool tells someone who is handed the store of a crashed machine."""

import contextlib
import json
import os
import pathlib
import pty
import random
import re
import shlex
import shutil
import signal
import subprocess

from harness import DEPLOYMENT, PROGRAMS, ROOT, node_command, tool, until, writes
from test_queue_edits import EU, EditTest, must, queued, refusal


class InspectionTest(EditTest):
    def crashed(self) -> pathlib.Path:
        """The store of a killed node, with a journal, a dead letter at position 1, and entries from position 2 on."""
        node = self.local(name="crashed")
        node.post("/configure", DEPLOYMENT)
        node.post("/append?region=eu", writes([1], value="refused") + writes([2], "user:7", "blue"))
        must("park", node.directory, *EU, "--position", 1, "--yes")

        def has_journal_after_appends() -> bool:
            for _ in range(20):
                node.post("/append?region=eu", {"key": "k", "value": "v"})
            return (node.directory / "journal.0").exists()

        until(has_journal_after_appends)
        node.post("/append?region=eu", writes([3]))
        node.stop()
        return node.directory

    def on_terminal(self, script: str) -> tuple[int, str]:
        """The exit code and the output of a script that runs in the test's directory, without colours."""
        screen, terminal = pty.openpty()
        variables = os.environ | {"PATH": f"{PROGRAMS}:{os.environ['PATH']}"}
        command, output = ["bash", "-eo", "pipefail", "-c", script], b""
        with subprocess.Popen(command, cwd=self.directory, env=variables, stdout=terminal, stderr=terminal) as shell:
            os.close(terminal)
            # A terminal reports its end as an error.
            with contextlib.suppress(OSError):
                while piece := os.read(screen, 65536):
                    output += piece
        os.close(screen)
        return shell.returncode, re.sub(r"\x1b\[[\d;]*m|\r", "", output.decode())

    def shutdown(self, store: pathlib.Path) -> tuple[bool | None, str]:
        """What info and doctor say about the last shutdown."""
        verdicts = {row["check"]: row["verdict"] for row in must("doctor", store)}
        return must("info", store)["closedCleanly"], verdicts["lock"]

    def test_the_guide_works_as_written(self) -> None:
        crashed, page = self.crashed(), (ROOT / "Documentation/Tool.md").read_text()
        guide = page.split("\n## Inspect a store offline\n")[1].split("\n## ")[0]
        *steps, recovery = re.findall(r"```sh\n(.*?)```", guide, re.DOTALL)
        status, output = self.on_terminal("".join(steps))
        self.assertEqual(status, 0, output)
        for text in "not closed cleanly", '"actingPrimary": "us"', *re.findall(r"```json\n(.*)", guide):
            self.assertIn(text, output)
        kinds = set(re.findall(r"^\| `(\w+)` \|", guide, re.MULTILINE))
        for line in (self.directory / "dump.jsonl").read_text().splitlines():
            self.assertEqual(len(kinds & json.loads(line).keys()), 1, line)
        with open(self.directory / "store/data.mdb", "r+b") as file:
            file.write(bytes(64))
        self.assertEqual(tool("check", self.directory / "store", "--level", "deep").returncode, 65)
        status, output = self.on_terminal("set +e\n" + recovery)
        self.assertEqual(status, 0, output)
        for name in "loaded", "recovered":
            self.assertEqual(queued(self.directory / name), queued(crashed))

    def test_info_and_doctor_say_how_the_last_process_ended(self) -> None:
        store = self.store("store")
        for ending, expected in (signal.SIGKILL, (False, "warn")), (signal.SIGTERM, (True, "ok")):
            node = self.local(name="store")
            self.assertEqual(self.shutdown(store), (None, "ok"))
            node.stop(ending)
            self.assertEqual(self.shutdown(store), expected)
        # After a power failure, LOCK can still be that of the previous process.
        (store / "LOCK").replace((crashed := self.crashed()) / "LOCK")
        self.assertEqual((self.shutdown(store), self.shutdown(crashed)), ((None, "ok"), (False, "warn")))

    def test_drain_removes_nothing_for_a_table_unless_told_to(self) -> None:
        store = self.store("store", writes([1]))
        drain = ["drain", store, *EU, "--format", "table"]
        self.assertEqual((tool(*drain).returncode, queued(store)), (64, [1]))
        self.assertEqual((tool(*drain, "--yes").returncode, queued(store)), (0, []))

    def test_a_binary_key_never_selects_the_writes_of_another(self) -> None:
        node = self.local()
        node.post("/configure", DEPLOYMENT)
        keys = [{"keyBase64": "S/Zsbg=="}, {"key": "K\ufffdln"}, {"key": "K%F6ln"}]
        node.post("/append?region=eu", [key | {"value": "v"} for key in keys])
        self.assertEqual(node.get("/batches?region=eu&key=K%F6ln").json["position"], 1)
        drop = ["drop", node.directory, *EU, "--yes"]
        self.assertEqual(tool(*drop, "--key", os.fsdecode(b"K\xf6ln")).returncode, 64)
        for selection, left in (("--key-base64", "S/Zsbg=="), [2, 3]), (("--key", "K\ufffdln"), [3]):
            must(*drop, *selection)
            self.assertEqual([entry["position"] for entry in must("records", node.directory)], left)

    def test_check_and_doctor_find_a_damaged_value_in_a_closed_and_in_a_running_store(self) -> None:
        values = [random.Random(seed).randbytes(1000) for seed in range(1000)]
        lines = "".join(json.dumps({"key": "k", "valueHex": value.hex()}) + "\n" for value in values)
        store = self.store("local", lines)
        self.assertEqual([tool(name, store).returncode for name in ("check", "doctor")], [0, 0])
        data = (store / "data.mdb").read_bytes()
        (store / "data.mdb").write_bytes(data.replace(values[500][:32], bytes(32)))
        self.assertEqual([tool(name, store).returncode for name in ("check", "doctor")], [65, 65])
        self.local()
        self.assertEqual([tool(name, store).returncode for name in ("check", "doctor")], [65, 65])

    def test_the_files_of_a_killed_replica_do_not_count_as_complete(self) -> None:
        node = self.replica()
        until(lambda: node.ask("POST", "/configure", DEPLOYMENT).status == 200)
        self.assertEqual(tool("dump", node.socket_directory).returncode, 0)
        node.stop()
        store = node.socket_directory
        self.assertEqual([tool("dump", store, *flags).returncode for flags in ([], ["--consistent"])], [75, 75])
        for command in ["lost"], ["check"], ["diff", store]:
            self.assertIn("not closed cleanly", tool(*command, store).stderr)

    def test_a_refused_command_does_not_look_like_a_crash(self) -> None:
        must("backup", store := self.store("store"), "--to", backup := self.directory / "backup")
        for command in [
            ["ack", backup, *EU, "--through", 1],
            ["compact", backup, "--in-place", "--yes"],
            ["init", backup, "--local", "us", "--regions", "us,eu"],
            ["backup", store, "--to", backup],
        ]:
            refusal(*command)
            self.assertTrue((backup / "LOCK").read_text().endswith("closed\n"), command)

    def test_only_a_terminal_gets_values_as_text(self) -> None:
        lines = writes([1, 2], value="né\x1b[2J\n") + writes([3]).replace('"value": "v"', '"valueHex": "ff"')
        must("park", self.store("store", lines), *EU, "--position", 1, "--yes")
        get, show = "holdfast get store --region eu --position", "holdfast dlq show store --region eu --position 1"
        for command, expected in [
            (f"{get} 2", r"né\u{1b}[2J\u{a}"),
            (show, r"né\u{1b}[2J\u{a}"),
            (f"{get} 3", "base64:/w=="),
            (f"{get} 2 --values hex", "6ec3a9"),
            (f"{get} 2 --format json", '"valueBase64"'),
            (f"{get} 2 --format table | cat", "bsOpG1sySgo="),
            (f"{show} | cat", '"valueBytes":8'),
        ]:
            self.assertIn(expected, self.on_terminal(command)[1])

    def test_a_file_of_a_store_leads_to_its_directory(self) -> None:
        store, new = self.store("my store"), self.directory / "new"
        for name, file, *rest in ["info", "data.mdb"], ["doctor", "LOCK"], ["restore", "data.mdb", "--to", new]:
            error = refusal(name, store / file, *rest)
            self.assertIn(f"'{store}'", error["message"])
            self.assertEqual(tool(*shlex.split(error["next"])[1:]).returncode, 0)
        self.assertIn(
            f"'{store}'", node_command("restore", store / "data.mdb", "--to", new, "--etcd", self.etcd).stderr
        )

    def test_an_incomplete_journal_is_to_be_fetched_before_any_recovery(self) -> None:
        crashed = self.crashed()
        (copy := self.directory / "copy").mkdir()
        shutil.copy(crashed / "data.mdb", copy)
        for name, *rest in ["info"], ["doctor"], ["check"], ["ack", *EU, "--through", "2"]:
            outcome = tool(name, copy, *rest)
            self.assertEqual(outcome.returncode, 65)
            self.assertRegex(outcome.stdout + outcome.stderr, "First fetch .* Only if .* recover")
        for file in crashed.glob("journal.*"):
            shutil.copy(file, copy)
        self.assertEqual(queued(copy), queued(crashed))
        os.truncate(copy / "journal.0", 4096)
        self.assertIn("First fetch", refusal("info", copy)["message"])
