"""The web servers, PostgreSQL and PgBouncer for the tests of the Python client."""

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

from harness import ROOT, free_port, until

# PostgreSQL and PgBouncer refuse to run as root.
USER = "nobody" if os.getuid() == 0 else None
LISTEN = {
    "gunicorn": "--bind 127.0.0.1:{} --no-control-socket",
    # By default, uvicorn kills a worker that takes 5 s to start, as one with a tracing agent can on a busy machine.
    "uvicorn": "--port {} --timeout-worker-healthcheck 60",
    "uwsgi": "--http-socket 127.0.0.1:{}",
}


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class WebServer:
    """gunicorn, uWSGI or uvicorn with two workers, which get every signal together."""

    def __init__(self, command: str, directory: pathlib.Path, port: int, **environment: str) -> None:
        self._directory, self._port = directory, port
        program, *words = command.split()
        words += [*LISTEN[program].format(port).split(), "--workers", "2"]
        self._command = [sys.executable, "-B", pathlib.Path(sys.executable).with_name(program), *words]
        paths = filter(None, [os.environ.get("PYTHONPATH"), f"{ROOT}/Tests/API", f"{ROOT}/Examples/Replicas"])
        self._environment = os.environ | environment | {"PYTHONPATH": ":".join(paths)}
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
        return is_listening(self._port)

    def stop(self) -> None:
        if self._process.returncode is None:
            self.send_signal(signal.SIGKILL)
            self._process.wait()
            until(lambda: not self.is_listening())


@contextlib.contextmanager
def postgres() -> Iterator[str]:
    """Runs a server on a private socket, and yields the settings of a connection to it."""
    programs = max(glob.glob("/usr/lib/postgresql/*/bin"))
    with tempfile.TemporaryDirectory() as directory:

        def run(program: str, *words: str) -> None:
            command = [f"{programs}/{program}", "-D", "data", *words]
            subprocess.run(command, cwd=directory, user=USER, check=True, stdout=subprocess.DEVNULL)

        if USER:
            shutil.chown(directory, USER)
        run("initdb", "--auth=trust", "--username=test", "--no-sync", "--no-locale", "--encoding=UTF8")
        run("pg_ctl", "--log=log", "-o", f"-k {directory} -c listen_addresses= -c fsync=off", "start")
        try:
            yield f"host={directory} user=test dbname=postgres"
        finally:
            run("pg_ctl", "--mode=immediate", "stop")


@contextlib.contextmanager
def pgbouncer(settings: str) -> Iterator[str]:
    """Runs a pooler that gives all its clients' transactions the same session, and yields its connection settings."""
    port = free_port()
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(f"[databases]\npostgres = {settings}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n")
        file.write("unix_socket_dir =\nauth_type = any\npool_mode = transaction\ndefault_pool_size = 1\n")
        file.flush()
        os.chmod(file.name, 0o644)
        with subprocess.Popen(["/usr/sbin/pgbouncer", "--quiet", file.name], user=USER) as process:
            try:
                until(lambda: is_listening(port))
                yield f"host=127.0.0.1 port={port} user=test dbname=postgres"
            finally:
                process.kill()
