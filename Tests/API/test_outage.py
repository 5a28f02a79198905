"""A backlog fills a disk that another program writes to, is delivered, and leaves the store as it was before.

HOLDFAST_FILE_SYSTEMS names other file systems than tmpfs, separated by commas. They need root and a loop device.
"""

import base64
import contextlib
import itertools
import json
import os
import pathlib
import random
import shutil
import socket
import subprocess
import threading
from collections.abc import Iterator

from harness import PROGRAMS, SEED, ProgramTest, ask_socket, fill_disk, free_port, tool, until

MEBIBYTE = 1 << 20
# An interval between the checks for a compaction, in milliseconds, that no test reaches.
NEVER = 3_600_000
MOUNT_TMPFS = 'mount -t tmpfs -o size=32m,nr_inodes=100 none "$0"'
MOUNT_IMAGE = 'truncate -s 320M "$0.image" && "mkfs.$1" -q "$0.image" >/dev/null && mount -o loop "$0.image" "$0"'


class Service:
    """A process that has a store open, and a client of its control socket that checks every delivery."""

    def __init__(self, setup: str, directory: pathlib.Path) -> None:
        self.directory = directory
        self.undelivered: list[str] = []
        self._setup = setup
        self._dice = random.Random(SEED)
        self.command = {
            "library": [f"{PROGRAMS}/TestWorker", "serve", str(directory), "open"],
            "node": [f"{PROGRAMS}/holdfast-node", str(directory), "--listen", f"127.0.0.1:{free_port()}"],
            "plug": [f"{PROGRAMS}/TestWorker", "plug", str(directory)],
        }[setup]
        if setup != "plug":
            tool("init", directory, "--local", "us", "--regions", "us,eu").check_returncode()

    @contextlib.contextmanager
    def running(self, check_milliseconds: int) -> Iterator[None]:
        variables = os.environ | {"HOLDFAST_COMPACTION": str(check_milliseconds)}
        with subprocess.Popen(self.command, stdin=subprocess.PIPE, env=variables) as process:
            try:
                until(self.is_listening)
                yield
                if self._setup == "plug":
                    # Its engine keeps no log from which it could repeat the last entries after a kill.
                    process.communicate()
            finally:
                process.kill()

    def is_listening(self) -> bool:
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

    def pass_writes(self, count: int) -> None:
        for _ in range(count):
            assert not (refusal := self.append(2000)), refusal
            self.deliver()

    def fill_disk(self) -> str:
        """Appends until the disk is full, and returns the message of the refusal."""
        for size in 500_000, 30_000:
            while not (refusal := self.append(size)):
                pass
        return refusal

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
                    self.outage(Service(setup, disk / "s"), disk / "log", setup, file_system)

    def test_the_advice_of_doctor_compacts_a_stopped_store_on_a_full_disk(self) -> None:
        with self.disk("tmpfs", "stopped") as disk:
            service = Service("library", disk / "s")
            with service.running(check_milliseconds=NEVER):
                service.fill_disk()
                service.deliver()
            fill_disk(disk / "log")
            self.assertIn(f"holdfast compact {service.directory} --in-place", tool("doctor", service.directory).stdout)
            tool("compact", service.directory, "--in-place", "--yes").check_returncode()
            self.assertLess(service.data_bytes, MEBIBYTE)

    def test_the_control_socket_appears_once_the_disk_has_room_for_another_file(self) -> None:
        with self.disk("tmpfs", "socket") as disk:
            service = Service("library", disk / "s")
            (disk / "files").mkdir()
            with contextlib.suppress(OSError):
                for number in itertools.count():
                    (disk / "files" / str(number)).touch()
            with subprocess.Popen(service.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
                self.assertEqual(process.stdout and process.stdout.readline(), b"ready\n")
                self.assertFalse(service.is_listening())
                shutil.rmtree(disk / "files")
                until(service.is_listening)

    @contextlib.contextmanager
    def copied_store(self, free_bytes: int, is_open: bool) -> Iterator[Service]:
        """A running store on XFS with a backlog of 10 MB, whose blocks a copy has begun to share."""
        if os.geteuid() != 0:
            self.skipTest("Only root can mount XFS.")
        with self.disk("xfs", f"{free_bytes}-{is_open}") as disk, contextlib.ExitStack() as process:
            service = Service("library", disk / "s")
            process.enter_context(service.running(check_milliseconds=NEVER))
            self.assertEqual({service.append(500_000) for _ in range(20)}, {""})
            if not is_open:
                process.close()
            ballast = shutil.disk_usage(disk).free - free_bytes
            subprocess.run(["fallocate", "--length", str(ballast), disk / "more ballast"], check=True)
            subprocess.run(["cp", "--reflink=always", disk / "s/data.mdb", disk / "s/lock.mdb", disk], check=True)
            if not is_open:
                process.enter_context(service.running(check_milliseconds=NEVER))
            # An open store notices a copy with one transaction, and acts with the next.
            self.assertEqual({service.append(500_000) for _ in range(2)}, {""})
            yield service

    def test_a_store_gets_its_own_blocks_after_a_copy_on_xfs(self) -> None:
        for is_open in False, True:
            with self.subTest(is_open=is_open), self.copied_store(24 * MEBIBYTE, is_open) as service:
                extents = ["/usr/sbin/filefrag", "-v", service.directory / "data.mdb"]
                until(lambda extents=extents: b"shared" not in subprocess.check_output(extents))
                fill_disk(service.directory.with_name("log"))
                service.deliver()

    def test_a_store_leaves_the_space_alone_if_its_own_blocks_would_not_fit(self) -> None:
        for is_open in False, True:
            with self.subTest(is_open=is_open), self.copied_store(10 * MEBIBYTE, is_open) as service:
                self.assertEqual({service.append(500_000) for _ in range(4)}, {""})
                self.assertGreater(shutil.disk_usage(service.directory).free, MEBIBYTE)
                service.fill_disk()
                fill_disk(service.directory.with_name("log"))
                service.deliver()

    def outage(self, service: Service, log: pathlib.Path, setup: str, file_system: str) -> None:
        # A copy-on-write file system needs free space even to reuse the pages of the data file.
        overwrites = file_system != "btrfs"
        with contextlib.ExitStack() as writer:
            with service.running(check_milliseconds=NEVER):
                self.assertIn(f"'{service.directory}' on the machine {socket.gethostname()}", service.fill_disk())
                self.assertGreater(service.data_bytes, 10 * MEBIBYTE)
                writer.enter_context(other_writer(log))
                service.deliver()
                if overwrites:
                    service.pass_writes(20)

            def is_compact() -> bool:
                service.pass_writes(int(overwrites))
                return service.data_bytes < 5 * MEBIBYTE

            with service.running(check_milliseconds=50):
                until(is_compact)
                # A plug notices the free space with its next report.
                until(lambda: overwrites or not service.append(2000))
                service.pass_writes(20)
                self.assertEqual((service.directory / "journal.0").exists(), overwrites and setup != "plug")
                self.assertEqual(next(service.directory.rglob("reserve")).stat().st_size, MEBIBYTE)
                if overwrites:
                    fill_disk(log.with_name("second log"))
                    service.pass_writes(20)
        check = tool("check", service.directory, "--level", "deep")
        self.assertEqual(check.returncode, 0, check.stdout + check.stderr)
