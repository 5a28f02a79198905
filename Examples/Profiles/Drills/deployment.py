"""Runs regions of the service on loopback, connected through relays that can delay and cut the traffic."""

import http.client
import itertools
import json
import os
import pathlib
import random
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from databases import Databases, Rows

RELAY = pathlib.Path(__file__).resolve().parents[3] / "Tests/TestSupport/Etcd/relay.py"
TOKEN = os.urandom(16).hex()
REQUESTS = itertools.count()
Value = TypeVar("Value")


def until(what: str, condition: Callable[[], Value | None], seconds: float = 90) -> Value:
    end = time.monotonic() + seconds
    while not (value := condition()):
        if time.monotonic() > end:
            raise TimeoutError(f"Waited {seconds} s in vain until {what}.")
        time.sleep(0.05)
    return value


def call(port: int, method: str, path: str, body: str | None = None, seconds: float = 15) -> tuple[int, str]:
    """Returns the status and the body of the response; the status is 0 if there is none."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=seconds)
    try:
        connection.request(method, path, body)
        response = connection.getresponse()
        return response.status, response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        return 0, str(error)
    finally:
        connection.close()


class Deployment:
    """us is the first primary, and ap has the store. A name such as us2 is a second process of a region."""

    def __init__(self, programs: pathlib.Path, databases: Databases, round_trip: float = 0) -> None:
        self.programs, self.databases, self.round_trip = programs, databases, round_trip
        self.root = pathlib.Path(tempfile.mkdtemp(prefix="profiles-"))
        self.store = self.root / "ap/store"
        self.regions = ["us", "eu", "ap"]
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.relays: dict[tuple[str, str], subprocess.Popen[str]] = {}
        self.ports: dict[str, int] = {}

    # Processes and the network

    def port(self, name: str) -> int:
        # Stay below the ephemeral range, or a client could take the port while its process is down.
        while name not in self.ports:
            port = random.SystemRandom().randrange(20000, 32000)
            with socket.socket() as probe:
                if port not in self.ports.values() and probe.connect_ex(("127.0.0.1", port)) != 0:
                    self.ports[name] = port
        return self.ports[name]

    def route(self, source: str, target: str) -> int:
        """The port at which `source` reaches `target`."""
        if source == target:
            return self.port(target)
        port = self.port(f"{source}>{target}")
        if (source, target) not in self.relays:
            command = [sys.executable, str(RELAY), str(port), str(self.port(target))]
            relay = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
            assert relay.stdout
            relay.stdout.readline()
            self.relays[source, target] = relay
            self.tell(source, target, f"delay {self.round_trip / 2}")
        return port

    def tell(self, source: str, target: str, command: str) -> None:
        """Gives a command to a relay; relay.py lists them."""
        relay = self.relays[source, target]
        assert relay.stdin and relay.stdout
        print(command, file=relay.stdin, flush=True)
        relay.stdout.readline()

    def spawn(self, name: str, command: Sequence[str | pathlib.Path], environment: dict[str, str]) -> None:
        environment = {**os.environ, "no_proxy": "127.0.0.1", **environment}
        with open(self.root / f"{name}.log", "a") as log:
            self.processes[name] = subprocess.Popen(command, env=environment, stdout=log, stderr=log)

    def start(self, name: str, **environment: str) -> None:
        region = name[:2]
        (self.root / region).mkdir(exist_ok=True)
        # Only the region with the store talks to all others.
        ports = {r: self.route(region, r) if "ap" in (region, r) else self.port(r) for r in self.regions}
        command = [
            self.programs / "profiles",
            region,
            self.root / region,
            "ap",
            *(f"{r}={p}" for r, p in ports.items()),
        ]
        environment |= self.databases.environment(self.root / region) | {"PORT": str(self.port(name)), "TOKEN": TOKEN}
        self.spawn(name, [str(word) for word in command], environment)
        until(f"{name} listens", lambda: call(self.port(name), "GET", "/")[0])

    def stop(self, name: str, how: signal.Signals = signal.SIGKILL) -> None:
        process = self.processes.pop(name)
        process.send_signal(how)
        process.wait()

    def close(self) -> None:
        for name in list(self.processes):
            self.stop(name)
        for relay in self.relays.values():
            relay.kill()
            relay.wait()

    # Clients

    def post(self, name: str, request: str, change: dict[str, object], seconds: float = 15) -> tuple[int, str]:
        return call(self.port(name), "POST", f"/changes/{request}", json.dumps(change), seconds)

    def write(self, op: str, id: str, request: str | None = None, **fields: object) -> str | None:
        """Repeats a request in every region until one decides it; returns that region, or None after a refusal."""
        key = request or f"r{next(REQUESTS)}"

        def attempt() -> tuple[str, int] | None:
            for name in [region for region in self.regions if region in self.processes]:
                status = self.post(name, key, {"op": op, "id": id, **fields})[0]
                if status in (200, 201, 409):
                    return name, status
            return None

        name, status = until(f"request {key} is decided", attempt)
        return None if status == 409 else name

    # The operator

    def tool(self, command: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        words = [str(self.programs / "holdfast"), *command.split(), str(self.store), *arguments]
        return subprocess.run(words, capture_output=True, text=True, check=False)

    def operate(self, command: str, *arguments: str) -> None:
        done = self.tool(command, *arguments)
        assert done.returncode == 0, f"holdfast {command}: {done.stderr}"

    def status(self) -> dict[str, dict[str, Any]]:
        rows = map(json.loads, self.tool("replication status", "--format", "jsonl").stdout.splitlines())
        return {row["region"]: row for row in rows}

    def regions_in(self, state: str) -> set[str]:
        return {region for region, row in self.status().items() if row["database"] == state}

    def sql(self, region: str, statement: str) -> Rows:
        return self.databases.query(self.root / region, statement)

    def copy(self, source: str, target: str) -> None:
        """The documented way to give a stopped or new region its data."""
        until(f"{source} is fit to be copied", lambda: self.tool("replication check-source", source).returncode == 0)
        (self.root / target).mkdir(exist_ok=True)
        self.databases.back_up(self.root / source, self.root / "copy")
        self.databases.restore(self.root / "copy", self.root / target)

    def drain(self) -> None:
        def is_drained() -> bool:
            rows = self.status().values()
            return bool(rows) and all(row["database"] == "ok" and row["index"] == row["head"] for row in rows)

        until("every database has applied the log", is_drained)

    def compare(self) -> int:
        """Fails unless all databases have the same rows; returns their number."""
        tables = {"profiles": "*", "accounts": "*", "holdfast_requests": "id_base64", "holdfast_position": "*"}
        rows = {
            region: {
                (table, row)
                for table, columns in tables.items()
                for row in self.sql(region, f"SELECT {columns} FROM {table}")
            }
            for region in self.regions
        }
        different = set.union(*rows.values()) - set.intersection(*rows.values())
        assert not different, f"{len(different)} rows differ, such as {sorted(different)[:5]}"
        return len(rows["us"])
