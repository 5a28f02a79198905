"""Starts the programs in the directory HOLDFAST_PROGRAMS on the loopback interface, and talks to them."""

import contextlib
import functools
import http.client
import http.server
import itertools
import json
import os
import pathlib
import shutil
import signal
import socket
import ssl
import struct
import subprocess
import tempfile
import threading
import time
import unittest
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple, NoReturn, TypeVar

PROGRAMS = pathlib.Path(os.environ["HOLDFAST_PROGRAMS"]).resolve()
ROOT = pathlib.Path(__file__).resolve().parents[2]
DEPLOYMENT = {"local": "us", "regions": ["us", "eu", "ap"], "suspectAfterMs": 3_600_000}
# The options of a replica whose log keeps few entries.
SHORT_LOG = ("--retain-entries", 8, "--retain-bytes", 4000)
# Added to the seeds of the random tests, so that CI runs other cases for each commit.
SEED = int(os.environ.get("HOLDFAST_SEED", "0"))
# Whether to run all cases instead of the sample that the seed selects.
THOROUGH = os.environ.get("HOLDFAST_THOROUGH") == "1"
# The same for a module that then runs several clusters at once, which would starve the modules beside it.
THOROUGH_ALONE = THOROUGH and "HOLDFAST_API_MODULE" in os.environ
# A command behind these words gets namespaces of its own, and all its processes and mounts disappear when it ends.
UNSHARE = ["unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"]
Case = TypeVar("Case")
_port_numbers = itertools.count(os.getpid() * 101)
_reservations: list[socket.socket] = []


def selected(cases: list[Case], is_thorough: bool = THOROUGH) -> list[Case]:
    """The one case that the seed selects, or all of them in a thorough run."""
    return cases if is_thorough else [cases[SEED % len(cases)]]


def free_port() -> int:
    """A port below the ephemeral range, where no outgoing connection can take it while its server is down.

    Several modules run at once, so an abstract socket reserves the port's number until this process exits.
    """
    for number in itertools.islice(_port_numbers, 10_000):
        port = 10_000 + number % 10_000
        with socket.socket() as listener, socket.socket(socket.AF_UNIX) as name, contextlib.suppress(OSError):
            name.bind(f"\0holdfast-test-port-{port}")
            listener.bind(("127.0.0.1", port))
            _reservations.append(name.dup())
            return port
    raise OSError("No loopback port between 10,000 and 20,000 is free.")


def until(condition: Callable[[], object], pause: float = 0.01) -> None:
    """Polls for something that another process brings about, with at least `pause` seconds between two attempts."""
    began = time.monotonic()
    deadline = began + 60
    while not condition():
        assert time.monotonic() < deadline, "The condition did not become true."
        # A request costs an unoptimised replica tens of milliseconds, so a fixed pause would keep a processor busy.
        time.sleep(max(pause, min(3 * (time.monotonic() - began), 0.2)))
        began = time.monotonic()


def writes(numbers: Iterable[int], key: str | None = None, value: str = "v") -> str:
    identity = {"origin": "us", "incarnation": 1}
    return "".join(
        json.dumps(identity | {"sequence": n, "key": key or f"k{n}", "value": value}) + "\n" for n in numbers
    )


def tool(*words: object, stdin: str = "", **environment: str) -> subprocess.CompletedProcess[str]:
    command = [PROGRAMS / "holdfast", *map(str, words)]
    variables = os.environ | {"no_proxy": "*"} | environment
    # A file, because append saves the input of a pipe that it could not queue.
    with tempfile.TemporaryFile("w+") as file:
        file.write(stdin)
        file.seek(0)
        return subprocess.run(
            command, stdin=file, env=variables, capture_output=True, text=True, timeout=120, check=False
        )


def node_command(*words: object, wrapper: Iterable[str] = (), **environment: str) -> subprocess.CompletedProcess[str]:
    """Runs holdfast-node with arguments that make it end by itself."""
    command = [*wrapper, PROGRAMS / "holdfast-node", *map(str, words)]
    return subprocess.run(
        command, env=os.environ | environment, capture_output=True, text=True, timeout=120, check=False
    )


def probe(port: int, path: str, host: str = "127.0.0.1") -> int | None:
    """The status of a GET without credentials; None if nothing listens."""
    with contextlib.suppress(OSError), contextlib.closing(http.client.HTTPConnection(host, port, timeout=60)) as client:
        client.request("GET", path)
        return client.getresponse().status
    return None


def make_certificate(path: pathlib.Path) -> pathlib.Path:
    """Writes a self-signed certificate for 127.0.0.1, which is valid for two days, and its key into one file."""
    words = "req -x509 -nodes -days 2 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -subj /CN=node -keyout -"
    command = ["openssl", *words.split(), "-addext", "subjectAltName=IP:127.0.0.1"]
    path.write_bytes(subprocess.run(command, capture_output=True, check=True).stdout)
    return path


def ask_socket(directory: pathlib.Path, *messages: str) -> str:
    """Sends messages after a hello on a new connection, and returns the last answer."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(str(directory / "control.sock"))
        with connection.makefile("rb") as answers:
            for message in ['hello {"version":1}', *messages]:
                connection.sendall(struct.pack(">I", len(message.encode())) + message.encode())
                answer = answers.read(*struct.unpack(">I", answers.read(4)))
        return answer.decode()


def mount_disk(directory: pathlib.Path | str, mebibytes: int) -> None:
    """Mounts a file system in memory; the process must have a mount namespace of its own."""
    subprocess.run(["mount", "-t", "tmpfs", "-o", f"size={mebibytes}m", "none", directory], check=True)


def fill_disk(filler: pathlib.Path, leaving: int = 0) -> pathlib.Path:
    """Writes a file that takes all free space of its disk but `leaving` bytes, and returns its path."""
    with contextlib.suppress(OSError), open(filler, "wb", buffering=0) as file:
        while True:
            file.write(bytes(1 << 16))
    os.truncate(filler, filler.stat().st_size - leaving)
    return filler


def etcd_command(directory: pathlib.Path, client: str, peer: str, **more: object) -> list[str]:
    """The command of an etcd member with these URLs, which is alone in its cluster unless `more` says otherwise."""
    options = {
        "data_dir": directory,
        "listen_client_urls": client,
        "advertise_client_urls": client,
        "listen_peer_urls": peer,
        "initial_advertise_peer_urls": peer,
        "initial_cluster": f"default={peer}",
    }
    return ["etcd", *(f"--{name.replace('_', '-')}={value}" for name, value in (options | more).items())]


def start_etcd(directory: pathlib.Path, wrapper: Iterable[str] = ()) -> tuple[subprocess.Popen[bytes], str]:
    """Starts a cluster of one member, and returns its process and its address."""
    client, peer = f"http://127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}"
    command = etcd_command(directory, client, peer, heartbeat_interval=20, election_timeout=200)
    process = subprocess.Popen([*wrapper, *command], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    return process, client.removeprefix("http://")


class Response(NamedTuple):
    status: int
    type: str
    text: str

    @property
    def json(self) -> Any:
        return json.loads(self.text)

    @property
    def lines(self) -> list[Any]:
        return [json.loads(line) for line in self.text.splitlines()]


def ask(
    url: str,
    method: str,
    path: str,
    body: object = "",
    token: str = "",
    timeout: float = 60,
    tls: ssl.SSLContext | None = None,
    headers: dict[str, str] | None = None,
) -> Response:
    """Sends one request on a new connection to the server at `url`."""
    headers = (headers or {}) | ({"Authorization": f"Bearer {token}"} if token else {})
    connect = functools.partial(http.client.HTTPSConnection, context=tls) if tls else http.client.HTTPConnection
    with contextlib.closing(connect(url.split("//")[-1], timeout=timeout)) as connection:
        connection.request(method, path, (body if isinstance(body, str) else json.dumps(body)).encode(), headers)
        response = connection.getresponse()
        return Response(response.status, response.getheader("Content-Type", ""), response.read().decode())


class Node:
    """A holdfast-node, which can be killed and started again."""

    def __init__(
        self,
        directory: pathlib.Path,
        *options: object,
        wrapper: Iterable[object] = (),
        host: str = "127.0.0.1",
        port: int | None = None,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.directory, self.port, self.token = directory, port or free_port(), ""
        self.url, self.tls = f"{'https' if tls else 'http'}://{host}:{self.port}", tls
        self.socket_directory = directory / "replica" if "--etcd" in options else directory
        self._command = [
            *map(str, wrapper),
            PROGRAMS / "holdfast-node",
            directory,
            "--listen",
            f"{host}:{self.port}",
            *map(str, options),
        ]
        self.start()

    def start(self) -> None:
        self.launch()
        until(self._has_started)

    def launch(self) -> None:
        with open(f"{self.directory}.log", "ab") as log:
            self.process = subprocess.Popen(self._command, stdout=log, stderr=log)

    def _has_started(self) -> bool:
        assert self.process.poll() is None, self.log
        with contextlib.suppress(OSError):
            # A node is live, with a message, while it opens its store.
            response = self.ask("GET", "/live")
            return response.status == 200 and "message" not in response.json
        return False

    def stop(self, by: int = signal.SIGKILL) -> int:
        self.process.send_signal(by)
        return self.process.wait(60)

    def ask(self, method: str, path: str, body: object = "") -> Response:
        return ask(self.url, method, path, body, self.token, tls=self.tls)

    def get(self, path: str) -> Response:
        return self._must("GET", path, "")

    def post(self, path: str, body: object = "") -> Response:
        return self._must("POST", path, body)

    def _must(self, method: str, path: str, body: object) -> Response:
        response = self.ask(method, path, body)
        assert response.status in (200, 204), f"{method} {path}: {response}"
        return response

    @property
    def log(self) -> str:
        return pathlib.Path(f"{self.directory}.log").read_text()

    def queue(self, region: str) -> Any:
        return next(row for row in self.get("/state").json["regions"] if row["region"] == region)

    def metrics(self) -> dict[str, float]:
        """The value of each sample, by its name with its labels."""
        samples = (line.rpartition(" ") for line in self.get("/metrics").text.splitlines() if line[0] != "#")
        return {name: float(value) for name, _, value in samples}

    def problems(self) -> str:
        return " ".join(row["problem"] for row in self.get("/overview").json["problems"])

    def park(self, region: str, count: int) -> None:
        """Makes dead letters of the first entries of a queue."""
        head = ask_socket(self.socket_directory, f'batch {{"region":"{region}","entries":0}}')
        first = self.queue(region)["head"]
        members = {"region": region, "queue": json.loads(head[3:])["batch"]["queue"], "first": first}
        answer = ask_socket(self.socket_directory, "park " + json.dumps(members | {"through": first + count - 1}))
        assert answer.startswith("ok"), answer


def digests(nodes: list[Node]) -> set[str]:
    """The different digests that the replicas have at one index."""
    index = nodes[0].post("/check-digest").json["index"]
    return {node.get(f"/digest?index={index}").json["digest"] for node in nodes}


class Sickness:
    """Controls the clock and the disk of a node that runs behind `wrapper`; see sick_machine.c."""

    def __init__(self, directory: pathlib.Path, name: str) -> None:
        self._path, library = directory / f"{name}.sickness", directory / "sick.so"
        if not library.exists():
            subprocess.run(["cc", "-shared", "-fPIC", "-o", library, ROOT / "Tests/API/sick_machine.c"], check=True)
        self._path.touch()
        self.set()
        self.wrapper = ["env", f"SICKNESS={self._path}", f"LD_PRELOAD={library}"]

    def set(self, clock_offset_seconds: int = 0, sync_milliseconds: int = 0, lost: pathlib.Path | None = None) -> None:
        """Replaces all faults; `lost` is a directory on the file system that stops responding altogether."""
        # The node has the file mapped, so it must not be truncated.
        with open(self._path, "r+b") as file:
            file.write(struct.pack("3q", clock_offset_seconds, sync_milliseconds, lost.stat().st_dev if lost else 0))


class Receiver(http.server.ThreadingHTTPServer):
    """A region that records the keys and the token of each batch, and responds with `status`."""

    def __init__(self, host: str = "127.0.0.1", tls: ssl.SSLContext | None = None) -> None:
        self.status = 200
        # A batch with one of these keys gets the status 422, and the key's text as the body.
        self.refusals: dict[str, str] = {}
        self.received: list[tuple[str, str | None]] = []
        super().__init__((host, 0), _ReceiverHandler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://{host}:{self.server_port}/writes"
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()


class _ReceiverHandler(http.server.BaseHTTPRequestHandler):
    server: Receiver

    def do_POST(self) -> None:
        lines, status = self.rfile.read(int(self.headers["Content-Length"])).splitlines(), self.server.status
        body = b""
        if status == 200:
            keys = [json.loads(line)["key"] for line in lines]
            if body := "".join(self.server.refusals.get(key, "") for key in keys).encode():
                status = 422
            else:
                self.server.received += [(key, self.headers["Authorization"]) for key in keys]
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class ProgramTest(unittest.TestCase):
    """A test with a directory, whose processes end with it."""

    maxDiff = None

    def setUp(self) -> None:
        self.directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="holdfast-api-")))
        self._etcd = ""

    def skipTest(self, reason: str) -> NoReturn:
        if os.environ.get("CI") == "true":
            self.fail(f"CI must run every test. {reason}")
        super().skipTest(reason)

    def local(self, *options: object, name: str = "local", **more: Any) -> Node:
        """Starts a node; `more` has the keyword arguments of Node."""
        node = Node(self.directory / name, *options, **more)
        self.addCleanup(node.stop)
        return node

    def replica(self, *options: object, name: str = "r1", maintenance: int = 300, etcd: str = "", **more: Any) -> Node:
        options = ("--name", name, "--etcd", etcd or self.etcd, "--maintenance", maintenance, *options)
        node = self.local(*options, name=name, **more)
        until(lambda: name in (response := node.ask("GET", "/metrics")).text or response.status == 401)
        return node

    @property
    def etcd(self) -> str:
        """The address of an etcd, which starts at the first use."""
        self._etcd = self._etcd or self.start_etcd()
        return self._etcd

    def require_namespaces(self) -> None:
        if subprocess.run([*UNSHARE, "true"], check=False).returncode != 0:
            self.skipTest("This test needs user, mount, network and PID namespaces.")

    def require_strace(self) -> None:
        if subprocess.run(["strace", "-o", "/dev/null", "true"], check=False).returncode != 0:
            self.skipTest("This test needs permission to trace a process.")

    def small_disk(self, name: str) -> list[object]:
        """The wrapper that gives a node a disk of 32 MiB."""
        if subprocess.run(["unshare", "-rm", "true"], check=False).returncode != 0:
            self.skipTest("A small disk needs a mount namespace.")
        (self.directory / name).mkdir()
        script = 'mount -t tmpfs -o size=32m none "$0" && exec "$@"'
        return ["unshare", "-rm", "sh", "-c", script, self.directory / name]

    @contextlib.contextmanager
    def etcd_outage(self) -> Iterator[None]:
        """Stops etcd, and afterwards starts it again at the same address."""
        self._etcd_process.kill()
        self._etcd_process.wait()
        yield
        self._etcd_process = subprocess.Popen(
            self._etcd_process.args, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
        )
        self.addCleanup(self._etcd_process.wait)
        self.addCleanup(self._etcd_process.kill)

    def etcdctl(self, *words: object) -> str:
        command = ["etcdctl", "--endpoints", self.etcd, "--command-timeout=60s", "--dial-timeout=60s", *map(str, words)]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    def trim_log(self, node: Node) -> int:
        """Appends to eu until etcd has compacted the start of the log, and returns the number of those writes."""
        first_revision, count = ["etcdctl", "--endpoints", self.etcd, "get", "holdfast/head", "--rev=2"], 0
        while b"compacted" not in subprocess.run(first_revision, capture_output=True, check=False).stderr:
            assert count < 5000, "The log was not trimmed."
            for _ in range(10):
                count += node.post("/append?region=eu", {"key": "k", "value": "v"}).json[0]["accepted"]
            node.post("/snapshot")
        return count

    def lose_etcd(self) -> None:
        self._etcd_process.kill()
        self._etcd_process.wait()
        shutil.rmtree(self.directory / "etcd")
        self._etcd = ""

    def background(self, *command: object) -> None:
        """Starts a server that ends with the test."""
        process = subprocess.Popen([*map(str, command)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)

    def receiver(self, tls: ssl.SSLContext | None = None) -> Receiver:
        receiver = Receiver(tls=tls)
        self.addCleanup(receiver.server_close)
        self.addCleanup(receiver.shutdown)
        return receiver

    def start_etcd(self, wrapper: Iterable[str] = ()) -> str:
        """Starts an etcd that ends with the test, and returns its address."""
        self._etcd_process, address = start_etcd(self.directory / "etcd", wrapper)
        self.addCleanup(self._etcd_process.wait)
        self.addCleanup(self._etcd_process.kill)
        return address
