"""The partial copies of a killed backup do not stay."""

import os
import pathlib
import socket
import subprocess

from harness import PROGRAMS, tool, writes
from test_restore import RestoringTest


class KilledBackupTest(RestoringTest):
    def setUp(self) -> None:
        super().setUp()
        tool("init", "s", "--local", "us", "--regions", "us,eu")
        tool("append", "s", "--region", "eu", stdin=writes([1, 2]))
        os.mkdir("copies")

    def killing(self, call: str, *options: str) -> list[str]:
        """The start of a command line that kills a program when it makes a system call."""
        self.require_strace()
        return ["strace", "-f", "-o", "/dev/null", *options, "-e", f"trace={call}", "-e", f"inject={call}:signal=KILL"]

    def test_a_repeated_command_replaces_its_partial_copy_but_no_damaged_store(self) -> None:
        for words in ["backup", "s", "--to", "b"], ["restore", "s", "--yes", "--to", "r"]:
            data = pathlib.Path(words[-1], "data.mdb")
            subprocess.run([*self.killing("fdatasync"), PROGRAMS / "holdfast", *words], check=False)
            self.assertEqual((data.exists(), tool("queues", words[-1]).returncode), (True, 65))
            self.assertEqual(self.rows(*words)[0]["entries"], 2)
            os.truncate(data, 4096)
            self.assertEqual((tool(*words).returncode, data.stat().st_size), (73, 4096))

    def test_a_node_removes_the_copy_during_which_it_was_killed(self) -> None:
        environment = ["env", "TMPDIR=copies"]
        node = self.local(name="s", wrapper=environment + self.killing("?rmdir,?unlinkat", "-D"))
        self.assertNotEqual(tool("backup", node.url, "--to", "b").returncode, 0)
        node.process.wait(60)
        self.assertEqual(len(os.listdir("copies")), 1)
        self.local(name="s", wrapper=environment)
        self.assertEqual(os.listdir("copies"), [])

    def test_a_download_is_removed_only_after_its_process_has_ended(self) -> None:
        node = self.local(name="s")
        with socket.create_server(("127.0.0.1", 0)) as silent:
            silent.settimeout(60)
            url = f"http://127.0.0.1:{silent.getsockname()[1]}"
            command = [PROGRAMS / "holdfast", "backup", url, "--to", "copies/second"]
            stalled = self.enterContext(subprocess.Popen(command, env=os.environ | {"no_proxy": "*"}))
            self.addCleanup(stalled.kill)
            with silent.accept()[0]:
                self.succeeds(tool("backup", node.url, "--to", "copies/first"))
                self.assertEqual(len(os.listdir("copies")), 2)
                stalled.kill()
                stalled.wait()
        self.succeeds(tool("backup", node.url, "--to", "copies/second"))
        self.assertEqual(sorted(os.listdir("copies")), ["first", "second"])
