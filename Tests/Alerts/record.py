#!/usr/bin/env python3
"""record.py HOLDFAST_NODE HOLDFAST: causes incidents in real clusters, and writes their metrics to incidents.yml.

It takes eight minutes. Run it after a change of the metrics, or when Packaging/alerts.yml uses another one. The expected
alerts are in this file; `promtool test rules incidents.yml` compares them with the rules."""

import concurrent.futures
import http.client
import http.server
import itertools
import json
import os
import pathlib
import re
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request

HERE = pathlib.Path(__file__).resolve().parent
sys.dont_write_bytecode = True
NODE, TOOL = sys.argv[1:]
os.environ["HOLDFAST_PROGRAMS"] = os.path.dirname(NODE)
sys.path.insert(0, str(HERE.parent / "API"))
from harness import etcd_command, free_port, until

REGIONS = ["us", "eu", "ap"]
REPLICAS = ["r1", "r2", "r3"]
USED = set(re.findall(r"holdfast_\w+", (HERE.parents[1] / "Packaging" / "alerts.yml").read_text()))
# Each incident begins after the third sample.
SECONDS, SAMPLES, QUIET = 15, 30, 3


class Cluster:
    """etcd, three replicas, and a receiver for each region, with five writes a second."""

    def __init__(self, directory, ports):
        self.directory, self.processes = directory, {}
        self.ports, self.away, self.is_running = dict(zip([*REPLICAS, "etcd", "peer"], ports)), set(), True
        cluster, self.primary = self, "us"

        class Receiver(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                is_bad = b'"key":"bad"' in self.rfile.read(int(self.headers.get("Content-Length", 0)))
                self.send_response_only(503 if self.path[1:] in cluster.away else 422 if is_bad else 204)
                self.end_headers()
            do_OPTIONS = do_POST

        self.receiver = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
        threading.Thread(target=self.receiver.serve_forever, daemon=True).start()
        for name in "etcd", *REPLICAS:
            self.start(name)
        until(lambda: self.post("/configure", {"local": "us", "regions": REGIONS}), pause=0.1)
        threading.Thread(target=self.load, daemon=True).start()

    def start(self, name):
        self.processes[name] = subprocess.Popen(self.words(name), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def kill(self, name):
        self.processes[name].kill()
        self.processes[name].wait()

    def words(self, name):
        url = lambda other: f"http://127.0.0.1:{self.ports[other]}"
        if name == "etcd":
            return etcd_command(f"{self.directory}/etcd", url("etcd"), url("peer"))
        return [NODE, f"{self.directory}/{name}", "--name", name, "--etcd", url("etcd")[7:], "--listen", url(name)[7:],
                *(f"--region={region}=http://127.0.0.1:{self.receiver.server_port}/{region}" for region in REGIONS)]

    def get(self, name, path, body=None):
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.ports[name]}{path}", body, timeout=4) as answer:
                return answer.read().decode()
        except (OSError, http.client.HTTPException):
            return None

    def post(self, path, body=None):
        return any(self.get(name, path, json.dumps(body).encode()) for name in REPLICAS)

    def load(self):
        while self.is_running:
            self.post("/append?region=eu&region=ap", {"key": "k", "value": "v"})
            if self.primary not in self.away:
                self.post(f"/heartbeat?region={self.primary}")
            time.sleep(0.2)

    def limit(self, *words):
        subprocess.run([TOOL, "region", "limits", f"{self.directory}/r1", *words], check=True, capture_output=True)

    def scrape(self):
        """The value of each series, with the labels that Prometheus adds."""
        values = {}
        for name in REPLICAS:
            text, own = self.get(name, "/metrics"), f'job="holdfast",instance="{name}"'
            values[f"up{{{own}}}"] = "1" if text else "0"
            for metric, labels, value in re.findall(r"(?m)^(\w+)(?:{(.*)})? (\S+)$", text or ""):
                if metric in USED:
                    values[f"{metric}{{{','.join(filter(None, [own, labels]))}}}"] = f"{float(value):.3g}"
        return values


def rolling_restart(cluster):
    for name in REPLICAS * 2:
        cluster.processes[name].terminate()
        cluster.processes[name].wait()
        time.sleep(30)
        cluster.start(name)
        until(lambda: cluster.get(name, "/ready"), pause=0.1)


def lost_replica(cluster):
    cluster.kill("r2")
    return ["ReplicaAway"]


def lost_etcd(cluster):
    cluster.kill("etcd")
    return ["LogUnreachable"]


def lost_cluster(cluster):
    for name in REPLICAS:
        cluster.kill(name)
    return ["Down"]


def lost_primary(cluster):
    cluster.away.add("us")
    return ["PrimarySilent", "RegionSilent"]


def lost_secondary(cluster):
    cluster.limit("eu", "--entries", "500", "--overflow", "dropOldest", "--yes")
    cluster.away.add("eu")
    return ["RegionSilent", "QueueNearlyFull", "NeedsResync"]


def refused_write(cluster):
    cluster.post("/append?region=eu", {"key": "bad", "value": "v"})
    return ["WriteRefused", "QueueOld"]


def forgotten_chores(cluster):
    cluster.post("/replay?region=eu", {"attemptsMax": 1, "exhausted": "park"})
    cluster.post("/append?region=eu", {"key": "bad", "value": "v"})
    cluster.post("/fail?region=us&to=eu")
    cluster.primary = "eu"
    cluster.post("/pause?region=ap")
    return ["DeadLetters", "AwaitsReadmission", "ReplayPaused", "QueueOld", "PrimaryChanged"]


def series(values):
    """The notation of promtool, in which 7x2 is three sevens. Prometheus marks a series that has gone as stale."""
    runs = [(value, len(list(run))) for value, run in itertools.groupby(values)]
    return " ".join(" ".join(["stale"] * count) if value is None else f"{value}x{count - 1}" if count > 1 else value for value, count in runs)


def record(incident, ports):
    with tempfile.TemporaryDirectory() as directory, concurrent.futures.ThreadPoolExecutor() as pool:
        cluster, samples, begin = Cluster(directory, ports), [], time.monotonic()
        try:
            for number in range(SAMPLES):
                time.sleep(max(0, begin + (number + 1) * SECONDS - time.monotonic()))
                samples.append(cluster.scrape())
                if number + 1 == QUIET:
                    expected = pool.submit(incident, cluster)
            names = expected.result() or []
        finally:
            cluster.is_running = False
            for name in cluster.processes:
                cluster.kill(name)
    text = f"  - name: {incident.__name__.replace('_', ' ')}\n    interval: {SECONDS}s\n    input_series:\n"
    for name in sorted(set().union(*samples)):
        text += f"      - {{series: '{name}', values: '{series([sample.get(name) for sample in samples])}'}}\n"
    text += "    promql_expr_test:\n"
    # No alert comes before the incident, and none but the expected ones at any time.
    for number, fired in (QUIET - 1, []), (SAMPLES - 1, names):
        alerts = [{"labels": f'{{alertname="Holdfast{name}"}}', "value": 1} for name in fired]
        text += """      - expr: max by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1h]))\n"""
        text += f"        eval_time: {number * SECONDS}s\n        exp_samples: {json.dumps(alerts)}\n"
    return text


def main():
    incidents = [rolling_restart, lost_replica, lost_etcd, lost_cluster, lost_primary, lost_secondary, refused_write, forgotten_chores]
    ports = [free_port() for _ in range(5 * len(incidents))]
    with concurrent.futures.ThreadPoolExecutor(len(incidents)) as pool:
        tests = list(pool.map(record, incidents, [ports[start:start + 5] for start in range(0, len(ports), 5)]))
    head = f"# Written by record.py.\nrule_files: [../../Packaging/alerts.yml]\nevaluation_interval: {SECONDS}s\ntests:\n"
    (HERE / "incidents.yml").write_text(head + "".join(tests))


main()
