"""Measures a whole pass of the comparison of rows, and what the continuous comparison costs in writes per second."""

import argparse
import concurrent.futures
import pathlib
import shutil
import signal
import statistics
import sys
import time

from databases import Databases, Postgres, SQLite
from deployment import REQUESTS, Deployment, until

CLIENTS, SECONDS = 16, 5


class Direct(Deployment):
    """A deployment without the relays, which would use a part of the processor time."""

    def route(self, source: str, target: str) -> int:
        return self.port(target)

    def restart(self, compares: bool) -> str:
        """Restarts all regions with the comparison on or off, and returns the primary."""
        for name in list(self.processes):
            self.stop(name)
        for region in self.regions:
            self.start(region, COMPARE="on" if compares else "off")
        primary = until("a write is confirmed", lambda: self.write("delete", "nobody"))
        self.drain()
        return primary


def fill(deployment: Direct, first: int, last: int) -> None:
    numbers = f"WITH RECURSIVE s(n) AS (SELECT {first} UNION ALL SELECT n + 1 FROM s WHERE n < {last})"
    rows = "SELECT 'user' || n, 'Name ' || n, n || '@example.org' FROM s"
    deployment.restart(compares=False)
    for region in deployment.regions:
        deployment.sql(region, f"{numbers} INSERT INTO profiles {rows}")
        deployment.sql(region, "ANALYZE")


def pass_seconds(deployment: Direct) -> float:
    start = time.monotonic()
    deployment.operate("replication verify")
    return time.monotonic() - start


def write_rate(deployment: Direct, compares: bool) -> float:
    primary = deployment.restart(compares)
    end = time.monotonic() + SECONDS

    def client(number: int) -> int:
        confirmed = 0
        while time.monotonic() < end:
            change: dict[str, object] = {"op": "put", "id": f"user{number + 1}", "name": f"Name {confirmed}"}
            confirmed += deployment.post(primary, f"r{next(REQUESTS)}", change)[0] == 201
        return confirmed

    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
        return sum(pool.map(client, range(CLIENTS))) / SECONDS


def measure(deployment: Direct, rounds: int) -> None:
    for first, last in (1, 100_000), (100_001, 1_000_000):
        fill(deployment, first, last)
        deployment.restart(compares=True)
        seconds = statistics.median(pass_seconds(deployment) for _ in range(3))
        print(f"A pass over {last:,} rows takes {seconds:.1f} s.", flush=True)
    orders = [(number % 2 == 0, number % 2 == 1) for number in range(rounds)]
    rates = [{compares: write_rate(deployment, compares) for compares in order} for order in orders]
    ratios = [rate[True] / rate[False] for rate in rates]
    print(f"Without the comparison: {statistics.median(rate[False] for rate in rates):,.0f} writes per second.")
    print(f"With it: {statistics.median(ratios):.2f} of that ({min(ratios):.2f} to {max(ratios):.2f}).")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=pathlib.Path, help="the directory with 'profiles' and 'holdfast'")
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--postgres", action="store_true", help="use PostgreSQL instead of SQLite")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    databases: Databases = Postgres() if options.postgres else SQLite()
    deployment = Direct(options.programs, databases)
    # With the primary beside the store, writes are limited by processor time, for which the comparison competes.
    deployment.regions = ["ap", "us", "eu"]
    try:
        measure(deployment, options.rounds)
    finally:
        deployment.close()
        databases.close()
        shutil.rmtree(deployment.root)


if __name__ == "__main__":
    main()
