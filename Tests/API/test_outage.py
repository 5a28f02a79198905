"""A backlog fills a disk that another program writes to, is delivered, and leaves the store as it was before.

HOLDFAST_FILE_SYSTEMS names other file systems than tmpfs, separated by commas. They need root and a loop device.
"""

import base64
import contextlib
import json
import os
import pathlib
import random
import socket
import subprocess
import threading
from collections.abc import Iterator

from harness import PROGRAMS, SEED, ProgramTest, ask_socket, fill_disk, free_port, tool, until

MEBIBYTE = 1 << 20
MOUNT_TMPFS = 'mount -t tmpfs -o size=32m none "$0"'
MOUNT_IMAGE = 'truncate -s 320M "$0.image" && "mkfs.$1" -q "$0.image" >/dev/null && mount -o loop "$0.image" "$0"'


class Service:
    """A process that has a store open, and a client of its control socket that checks every delivery."""

    def __init__(self, setup: str, directory: pathlib.Path) -> None:
        self.directory = directory
        self.undelivered: list[str] = []
        self._dice = random.Random(SEED)
        self._command = {
            "library": [f"{PROGRAMS}/TestWorker", "serve", str(directory), "open"],
            "node": [f"{PROGRAMS}/holdfast-node", str(directory), "--listen", f"127.0.0.1:{free_port()}"],
            "plug": [f"{PROGRAMS}/TestWorker", "plug", str(directory)],
        }[setup]
        if setup != "plug":
            tool("init", directory, "--local", "us", "--regions", "us,eu").check_returncode()

    @contextlib.contextmanager
    def running(self, check_milliseconds: int) -> Iterator[None]:
        variables = os.environ | {"HOLDFAST_COMPACTION": str(check_milliseconds)}
        with subprocess.Popen(self._command, stdin=subprocess.PIPE, env=variables) as process:
            try:
                until(self._is_listening)
                yield
            finally:
                process.kill()

    def _is_listening(self) -> bool:
        with contextlib.suppress(OSError):
            return ask_socket(self.directory).startswith("ok")
        return False

    def append(self, size: int) -> str:
        """Returns the message if the disk is full, and an empty text if the write was accepted."""
        value = base64.b64encode(self._dice.randbytes(size)).decode()
        write = json.dumps({"key": "k", "valueBase64": value})
        kind, _, fields = ask_socket(self.directory, f'append {{"regions":["eu"]}}\n{write}').partition(" ")
        if kind == "ok":
            self.undelivered.append(value)
            return ""
        assert json.loads(fields)["code"] == "full", fields
        return str(json.loads(fields)["message"])

    def deliver(self) -> None:
        while lines := ask_socket(self.directory, 'batch {"region":"eu"}').splitlines()[1:]:
            entries = [json.loads(line) for line in lines]
            assert [entry["valueBase64"] for entry in entries] == self.undelivered[: len(entries)]
            answer = ask_socket(self.directory, f'ack {{"region":"eu","through":{entries[-1]["position"]}}}')
            assert answer.startswith("ok"), answer
            del self.undelivered[: len(entries)]
        assert not self.undelivered, f"{len(self.undelivered)} acknowledged writes are missing."

    def pass_write(self) -> None:
        assert not (refusal := self.append(2000)), refusal
        self.deliver()

    @property
    def data_bytes(self) -> int:
        return next(self.directory.rglob("data.mdb")).stat().st_blocks * 512


@contextlib.contextmanager
def other_writer(log: pathlib.Path) -> Iterator[None]:
    """Fills the disk, and then takes whatever becomes free, up to another 3 MiB."""
    size_max = fill_disk(log).stat().st_size + 3 * MEBIBYTE
    stopped = threading.Event()

    def write() -> None:
        with open(log, "ab", buffering=0) as file:
            while not stopped.wait(0.005):
                with contextlib.suppress(OSError):
                    while file.tell() < size_max:
                        file.write(bytes(1 << 16))

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stopped.set()
        thread.join()


class OutageTest(ProgramTest):
    @contextlib.contextmanager
    def disk(self, file_system: str, name: str) -> Iterator[pathlib.Path]:
        """A small disk, in the mount namespace of a process that only holds it."""
        self.require_namespaces()
        (point := self.directory / f"{file_system}-{name}").mkdir()
        flags, mount = ("-rm", MOUNT_TMPFS) if file_system == "tmpfs" else ("-m", MOUNT_IMAGE)
        command = ["unshare", flags, "sh", "-c", f"{mount} && echo mounted && cat", str(point), file_system]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
            self.assertEqual(holder.stdout and holder.stdout.readline(), b"mounted\n")
            root = pathlib.Path(f"/proc/{holder.pid}/root{point}")
            # A full XFS cannot create a file.
            (root / "log").touch()
            space = os.statvfs(root)
            if (excess := space.f_bavail * space.f_frsize - (32 if file_system == "tmpfs" else 96) * MEBIBYTE) > 0:
                subprocess.run(["fallocate", "--length", str(excess), root / "ballast"], check=True)
            yield root

    def test_a_store_returns_to_normal_after_its_backlog_has_filled_the_disk(self) -> None:
        for file_system in os.environ.get("HOLDFAST_FILE_SYSTEMS", "tmpfs").split(","):
            for setup in "library", "node", "plug":
                with self.subTest(file_system=file_system, setup=setup), self.disk(file_system, setup) as disk:
                    self.outage(Service(setup, disk / "s"), disk / "log", is_replica=setup == "plug")

    def outage(self, service: Service, log: pathlib.Path, is_replica: bool) -> None:
        with contextlib.ExitStack() as writer, contextlib.ExitStack() as process:
            # A local store must also work while no compaction comes. A replica needs free space for its snapshots.
            process.enter_context(service.running(check_milliseconds=50 if is_replica else 3_600_000))
            for size in 500_000, 30_000:
                while not (refusal := service.append(size)):
                    pass
            self.assertIn(f"'{service.directory}' on the machine {socket.gethostname()}", refusal)
            self.assertGreater(service.data_bytes, 10 * MEBIBYTE)
            writer.enter_context(other_writer(log))
            service.deliver()
            if not is_replica:
                for _ in range(20):
                    service.pass_write()
                process.close()
                process.enter_context(service.running(check_milliseconds=50))

            def is_compact() -> bool:
                if not is_replica:
                    service.pass_write()
                return service.data_bytes < 5 * MEBIBYTE

            until(is_compact)
            if is_replica:
                # It accepts appends only while an eighth of the disk is free, which can be more than it has returned.
                writer.close()
                os.truncate(log, 0)
            until(lambda: not is_replica or not service.append(2000))
            for _ in range(20):
                service.pass_write()
            self.assertTrue(is_replica or (service.directory / "journal.0").exists())
            self.assertEqual(next(service.directory.rglob("reserve")).stat().st_size, MEBIBYTE)
        check = tool("check", service.directory, "--level", "deep")
        self.assertEqual(check.returncode, 0, check.stdout + check.stderr)
