"""The regions' databases, as an operator reaches them: to query, back up, restore and empty."""

import contextlib
import os
import pathlib
import shutil
import sqlite3
import subprocess
import tempfile
from typing import Protocol

Rows = list[tuple[str, ...]]


class Databases(Protocol):
    def environment(self, directory: pathlib.Path) -> dict[str, str]:
        """Creates the database of a region's directory if necessary, and returns the service's settings for it."""

    def query(self, directory: pathlib.Path, statement: str) -> Rows: ...

    def back_up(self, directory: pathlib.Path, file: pathlib.Path) -> None: ...

    def restore(self, file: pathlib.Path, directory: pathlib.Path) -> None:
        """Replaces the contents of a database, also while its service runs."""

    def delete(self, directory: pathlib.Path) -> None: ...

    def close(self) -> None: ...


class SQLite:
    def environment(self, directory: pathlib.Path) -> dict[str, str]:
        return {}

    def query(self, directory: pathlib.Path, statement: str) -> Rows:
        with self.connect(directory / "data.sqlite") as connection:
            return [tuple(map(str, row)) for row in connection.execute(statement)]

    def back_up(self, directory: pathlib.Path, file: pathlib.Path) -> None:
        self.copy(directory / "data.sqlite", file)

    def restore(self, file: pathlib.Path, directory: pathlib.Path) -> None:
        self.copy(file, directory / "data.sqlite")

    def delete(self, directory: pathlib.Path) -> None:
        for file in directory.glob("data.sqlite*"):
            file.unlink()

    def close(self) -> None:
        pass

    def connect(self, file: pathlib.Path) -> contextlib.closing[sqlite3.Connection]:
        return contextlib.closing(sqlite3.connect(file, timeout=60, isolation_level=None))

    def copy(self, source: pathlib.Path, target: pathlib.Path) -> None:
        with self.connect(source) as reading, self.connect(target) as writing:
            reading.backup(writing)


class Postgres:
    """One server that listens only on a socket in a temporary directory, with a database for each region."""

    def __init__(self) -> None:
        self.home = pathlib.Path(tempfile.mkdtemp(prefix="profiles-postgres-"))
        self.programs = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: float(path.parent.name))
        # PostgreSQL refuses to run as root.
        self.user = ["setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups"] if os.getuid() == 0 else []
        if self.user:
            shutil.chown(self.home, "nobody")
        self.server("initdb", "-A", "trust", "-U", "test", "--no-sync", "--no-locale", "-E", "UTF8")
        self.server("pg_ctl", "-l", "log", "-w", "-o", f"-k {self.home} -c listen_addresses=", "start")

    def environment(self, directory: pathlib.Path) -> dict[str, str]:
        name = self.name(directory)
        if not self.psql("postgres", "-c", f"SELECT 1 FROM pg_database WHERE datname = '{name}'"):
            self.psql("postgres", "-c", f'CREATE DATABASE "{name}"')
        return {"DATABASE": self.address(name)}

    def query(self, directory: pathlib.Path, statement: str) -> Rows:
        return [tuple(line.split("|")) for line in self.psql(self.name(directory), "-c", statement).splitlines()]

    def back_up(self, directory: pathlib.Path, file: pathlib.Path) -> None:
        address = self.address(self.name(directory))
        subprocess.run([self.programs / "pg_dump", "--clean", "--if-exists", "-f", file, address], check=True)

    def restore(self, file: pathlib.Path, directory: pathlib.Path) -> None:
        self.environment(directory)
        arguments = [self.name(directory), "--single-transaction", "-f", str(file)]
        # A running service locks the tables in another order, so PostgreSQL may abort the restore as a deadlock.
        for _ in range(3):
            with contextlib.suppress(subprocess.CalledProcessError):
                self.psql(*arguments)
                return
        self.psql(*arguments)

    def delete(self, directory: pathlib.Path) -> None:
        self.psql("postgres", "-c", f'DROP DATABASE "{self.name(directory)}" WITH (FORCE)')

    def close(self) -> None:
        self.server("pg_ctl", "-m", "immediate", "-w", "stop")
        shutil.rmtree(self.home)

    def name(self, directory: pathlib.Path) -> str:
        return f"{directory.parent.name}-{directory.name}"

    def address(self, name: str) -> str:
        return f"host={self.home} user=test dbname={name}"

    def server(self, program: str, *arguments: str) -> None:
        command = [*self.user, str(self.programs / program), "-D", "data", *arguments]
        subprocess.run(command, cwd=self.home, check=True, stdout=subprocess.DEVNULL)

    def psql(self, name: str, *arguments: str) -> str:
        command = [str(self.programs / "psql"), "-qAtX", "-v", "ON_ERROR_STOP=1", self.address(name), *arguments]
        environment = dict(os.environ, PGOPTIONS="-cclient_min_messages=error")
        return subprocess.run(command, env=environment, check=True, stdout=subprocess.PIPE, text=True).stdout
