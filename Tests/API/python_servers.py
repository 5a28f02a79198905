"""The web servers and the PostgreSQL server for the tests of the Python client."""

import contextlib
import glob
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator

from harness import ROOT, until


class WebServer:
    """gunicorn or uvicorn with two workers, which get every signal together."""

    def __init__(self, command: str, directory: pathlib.Path, port: int, **environment: str) -> None:
        self._directory, self._port = directory, port
        address = f"--port {port}" if command.startswith("uvicorn") else f"--bind 127.0.0.1:{port} --no-control-socket"
        self._command = [sys.executable, "-B", "-m", *f"{command} {address} --workers 2".split()]
        self._environment = os.environ | environment | {"PYTHONPATH": f"{ROOT}/Tests/API:{ROOT}/Examples/Replicas"}
        directory.mkdir(exist_ok=True)
        self.start()

    def start(self) -> None:
        with open(self._directory / "server.log", "ab") as log:
            self._process = subprocess.Popen(
                self._command, cwd=self._directory, env=self._environment, stdout=log, stderr=log, process_group=0
            )

    def send_signal(self, number: int) -> None:
        os.killpg(self._process.pid, number)

    def is_listening(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self._port)) == 0

    def stop(self) -> None:
        if self._process.returncode is None:
            self.send_signal(signal.SIGKILL)
            self._process.wait()
            until(lambda: not self.is_listening())


@contextlib.contextmanager
def postgres() -> Iterator[str]:
    """Runs a server on a private socket, and yields the settings of a connection to it."""
    programs = max(glob.glob("/usr/lib/postgresql/*/bin"))
    # PostgreSQL refuses to run as root.
    user = "nobody" if os.getuid() == 0 else None
    with tempfile.TemporaryDirectory() as directory:

        def run(program: str, *words: str) -> None:
            command = [f"{programs}/{program}", "-D", "data", *words]
            subprocess.run(command, cwd=directory, user=user, check=True, stdout=subprocess.DEVNULL)

        if user:
            shutil.chown(directory, user)
        run("initdb", "--auth=trust", "--username=test", "--no-sync", "--no-locale", "--encoding=UTF8")
        run("pg_ctl", "--log=log", "-o", f"-k {directory} -c listen_addresses= -c fsync=off", "start")
        try:
            yield f"host={directory} user=test dbname=postgres"
        finally:
            run("pg_ctl", "--mode=immediate", "stop")
