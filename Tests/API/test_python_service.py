"""The services of the Python guide, under real web servers in three regions, on three replicas."""

import collections
import contextlib
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import holdfast
import httpx
import python_apps
from harness import PROGRAMS, ROOT, Node, ProgramTest, free_port, selected, tool, until
from python_servers import WebServer, postgres

REGIONS = ["us", "eu", "ap"]
SCHEMA = [
    "CREATE TABLE orders (id TEXT PRIMARY KEY, item TEXT, count INTEGER)",
    "CREATE TABLE effects (number INTEGER PRIMARY KEY, id TEXT)",
]
# Each region has two workers with one thread each, except under uvicorn, and so fewer threads than customers.
CUSTOMERS = 3
GUNICORN, UWSGI = "gunicorn observed_service:app", "uwsgi --master --module observed_service:app"
# The service, its web server and its database.
SETUPS = [
    ("service:app", GUNICORN, "sqlite"),
    ("service:app", f"{GUNICORN} --preload", "sqlite"),
    ("service:app", UWSGI, "sqlite"),
    ("fastapi_service:app", "uvicorn observed_service:app", "postgres"),
    ("django_service:application", f"{GUNICORN} --preload", "postgres"),
    ("django_service:application", UWSGI, "sqlite"),
    ("fastapi_service:app", "uvicorn observed_service:app", "sqlite"),
]


class Admission(NamedTuple):
    """A lease admitted a write at some moment between `asked` and `entered`, on the machine's monotonic clock."""

    order: str
    region: str
    epoch: int
    asked: float
    entered: float
    worker: int


def form(order: str) -> dict[str, object]:
    return {"item": f"tea {order}", "count": 1 + int(order) % 999}


class GuideTest(ProgramTest):
    def test_the_guide_shows_the_tested_services(self) -> None:
        guide, examples = (ROOT / "Documentation/Python.md").read_text(), ROOT / "Examples/Replicas"
        self.assertIn((examples / "service.py").read_text(), guide)
        for heading, name in ("FastAPI", "fastapi_service.py"), ("Django", "django_service.py"):
            excerpt = re.search(f"### {heading}.*?```python\n(.*?)\n```", guide, re.DOTALL)[1]
            self.assertIn(excerpt, (examples / name).read_text())


class ServiceTest(ProgramTest):
    """The seed selects one of the setups; HOLDFAST_THOROUGH runs all of them."""

    def test_every_acknowledged_order_is_applied_once_and_in_order_and_one_region_writes_at_a_time(self) -> None:
        for setup in selected(SETUPS):
            with self.subTest(setup=setup):
                self.doCleanups()
                self.setUp()
                self.start(*setup)
                self.drill()

    def start(self, service: str, server: str, engine: str) -> None:
        self.ports = {region: free_port() for region in REGIONS}
        (self.directory / "headers").write_text("Authorization: Bearer secret\n")
        options = [f"--region={region}=http://127.0.0.1:{port}/writes" for region, port in self.ports.items()]
        options += [f"--region-headers={region}={self.directory}/headers" for region in REGIONS]
        self.nodes = [self.replica(*options, name=name) for name in ("r1", "r2", "r3")]
        # The operator uses the last replica, and the services begin with the first.
        self.admin, urls = self.nodes[-1], ",".join(node.url for node in self.nodes)
        self.admin.post("/configure", {"local": "us", "regions": REGIONS, "leaseMs": 2000, "suspectAfterMs": 10_000})
        self.client = self.enterContext(holdfast.Client(self.admin.url))
        self.servers, self.databases = {}, {}
        for region, port in self.ports.items():
            self.admin.post(f"/replay?region={region}", {"backoffBaseMs": 20, "backoffMaxMs": 100})
            place = self.directory / region
            place.mkdir()
            database = self.enterContext(postgres()) if engine == "postgres" else str(place / "orders.sqlite")
            self.databases[region] = self.enterContext(contextlib.closing(python_apps.connect(database)))
            for statement in ["PRAGMA journal_mode = WAL"] * (engine == "sqlite") + SCHEMA:
                self.databases[region].execute(statement)
            variables = {"SERVICE": service, "REGION": region, "NODES": urls, "RECEIVER_TOKEN": "secret"}
            if service.startswith("django"):
                variables["DATABASE"] = json.dumps(python_apps.django_settings(database))
            else:
                variables["DATABASE"] = python_apps.sqlalchemy_url(database)
            self.servers[region] = WebServer(server, place, port, **variables)
            self.addCleanup(self.servers[region].stop)
        self.numbers = itertools.count()
        # Each acknowledged order, with the number of those that were acknowledged before it was sent.
        self.acknowledged: list[tuple[str, int]] = []

    @contextlib.contextmanager
    def customers(self) -> Iterator[None]:
        """Offers orders to all regions all the time, so that a second region would write if its lease let it."""
        done, responses = threading.Event(), {}

        def order_from(port: int) -> None:
            with httpx.Client(timeout=60, trust_env=False, headers={"Connection": "close"}) as client:
                while not done.wait(0.1):
                    order, earlier = str(next(self.numbers)), len(self.acknowledged)
                    with contextlib.suppress(httpx.TransportError):
                        response = client.put(f"http://127.0.0.1:{port}/orders/{order}", json=form(order))
                        responses[port] = response.text
                        self.assertIn(response.status_code, (200, 503))
                        if response.is_success:
                            self.acknowledged.append((order, earlier))

        with ThreadPoolExecutor(CUSTOMERS * len(REGIONS)) as threads:
            running = threads.map(order_from, CUSTOMERS * list(self.ports.values()))
            try:
                self.wait_for_orders()
                yield
                self.wait_for_orders()
            except AssertionError as error:
                for log in sorted(self.directory.rglob("*.log")):
                    error.add_note(f"{log}: {log.read_text()[-1500:]}")
                error.add_note(f"The last responses: {responses}")
                raise
            finally:
                done.set()
                list(running)

    def wait_for_orders(self) -> None:
        enough = len(self.acknowledged) + 6
        until(lambda: len(self.acknowledged) >= enough)

    def operate(self, path: str) -> None:
        until(lambda: self.admin.ask("POST", path).status == 200)

    def lose_primary(self, outage: Callable[[WebServer], contextlib.AbstractContextManager[object]]) -> None:
        """The test starts the failover, because a loaded machine would cause automatic ones at any time."""
        primary = self.client.primary().region
        with outage(self.servers[primary]):
            until(lambda: self.admin.ask("POST", f"/fail?region={primary}") and self.client.primary().region != primary)
            self.wait_for_orders()
        self.operate(f"/readmit?region={primary}&maximumPending=1000")

    def wait_for_delivery(self) -> None:
        until(lambda: not any(row["entries"] for row in self.admin.get("/state").json["regions"]))

    def restore(self) -> None:
        """Replaces all replicas and their log with the backup, while the services keep running."""
        primary, highest = self.client.primary().region, "SELECT last FROM holdfast_applied WHERE origin = ''"
        epoch = max(database.execute(highest).fetchone()[0] for database in self.databases.values())
        for node in self.nodes:
            node.stop()
            shutil.rmtree(node.directory)
            node._command += ["--prefix", "restored/"]
        words = f"restore backup --to r1 --etcd {self.etcd} --prefix restored/ --epoch {epoch}".split()
        subprocess.run([PROGRAMS / "holdfast-node", *words], cwd=self.directory, check=True, capture_output=True)
        for node in self.nodes:
            node.start()
        self.operate(f"/clear-resync?region={primary}")
        self.operate("/resume?region=ap")

    def drill(self) -> None:
        with self.customers():
            # The restore will deliver these entries again, and will use all later positions again.
            self.operate("/pause?region=ap")
            self.wait_for_orders()
            tool("backup", self.admin.url, "--to", self.directory / "backup").check_returncode()
            self.operate("/resume?region=ap")

            os.kill(self.admissions()[-1].worker, signal.SIGKILL)
            self.wait_for_orders()
            self.operate("/switchover?region=eu")
            self.wait_for_orders()
            for outage in killed, frozen, contextlib.nullcontext:
                self.lose_primary(outage)

            with frozen(self.nodes[0].process):
                self.wait_for_orders()
            with killed(self.nodes[1]):
                shutil.rmtree(self.nodes[1].directory)
                self.wait_for_orders()
            with frozen(self._etcd_process), holdfast.Client(self.admin.url, timeout=1) as client:
                self.assertRaises(holdfast.Unavailable, client.primary)
            self._etcd_process.kill()
            self._etcd_process.wait()
            etcd = self.enterContext(subprocess.Popen(self._etcd_process.args, stderr=subprocess.DEVNULL))
            self.addCleanup(etcd.kill)
        # A restore cannot bring back writes that are in neither the backup nor the databases.
        self.wait_for_delivery()
        self.restore()
        with self.customers():
            self.wait_for_orders()
        self.wait_for_delivery()
        self.check()

    def admissions(self) -> list[Admission]:
        return [
            Admission(*json.loads(line)) for line in (self.directory / "admitted.jsonl").read_text().split("\n")[:-1]
        ]

    def check(self) -> None:
        applied, *others = (
            [order for (order,) in database.execute("SELECT id FROM effects ORDER BY number")]
            for database in self.databases.values()
        )
        self.assertEqual(others, [applied, applied])
        self.assertEqual([order for order, count in collections.Counter(applied).items() if count > 1], [])
        rows = [(order, *form(order).values()) for order in applied]
        for database in self.databases.values():
            self.assertCountEqual(database.execute("SELECT * FROM orders").fetchall(), rows)
        places = [applied.index(order) for order, _ in self.acknowledged]
        for place, (order, earlier) in zip(places, self.acknowledged):
            self.assertGreater(place, max(places[:earlier], default=-1), f"{order} has overtaken an earlier order")

        admissions = {each.order: each for each in self.admissions()}
        epochs = [admissions[order].epoch for order in applied]
        self.assertEqual(epochs, sorted(epochs))
        terms = [[each for each in admissions.values() if each.epoch == epoch] for epoch in sorted(set(epochs))]
        self.assertEqual([len({each.region for each in term}) for term in terms], [1] * 6)
        for old, new in itertools.pairwise(terms):
            self.assertLess(max(each.asked for each in old), min(each.entered for each in new))
        print(len(self.acknowledged), "orders acknowledged and", len(applied), "applied in", len(terms), "epochs")


@contextlib.contextmanager
def killed(server: WebServer | Node) -> Iterator[None]:
    server.stop()
    yield
    server.start()


@contextlib.contextmanager
def frozen(process: WebServer | subprocess.Popen[bytes]) -> Iterator[None]:
    process.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        process.send_signal(signal.SIGCONT)
