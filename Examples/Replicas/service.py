#!/usr/bin/env python3
"""service.py REGION DIRECTORY PORT REPLICA_URL...: one region of a service for orders, on replicas of holdfast-node.

HOLDFAST_TOKEN is a token with the role 'write', and HOLDFAST_AUTHORITY the PEM file that signed the replicas."""

import base64
import contextlib
import http.client
import http.server
import json
import os
import random
import signal
import sqlite3
import ssl
import sys
import threading
import time
import urllib.request

REGIONS = ["us", "eu", "ap"]
region, directory, port, *replicas = sys.argv[1:]
tls = ssl.create_default_context(cafile=os.environ["HOLDFAST_AUTHORITY"])

# The lock covers the database and the lease. So no write runs while the lease ends, or while the outbox is looked at.
lock, valid_until = threading.Lock(), 0
database = sqlite3.connect(f"{directory}/orders.sqlite", timeout=10, check_same_thread=False)
database.executescript("""
    CREATE TABLE IF NOT EXISTS orders (item TEXT NOT NULL, count INTEGER NOT NULL);
    CREATE TABLE IF NOT EXISTS requests (id TEXT PRIMARY KEY);
    CREATE TABLE IF NOT EXISTS holdfast_outbox (sequence INTEGER PRIMARY KEY AUTOINCREMENT, id TEXT, value TEXT);
""")


def now():
    """This clock also runs while the machine sleeps."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def apply(request, value):
    """The business logic. Returns False for a request that has had its effect, here or in another region."""
    order = json.loads(value)
    if not database.execute("INSERT OR IGNORE INTO requests VALUES (?)", [request]).rowcount:
        return False
    database.execute("INSERT INTO orders VALUES (?, ?)", [str(order["item"]), int(order["count"])])
    return True


def post(path, body="", seconds=1):
    """The answer of a replica; None after a failure, and then the next call asks the next replica."""
    replica = replicas[0]
    request = urllib.request.Request(
        replica + path, body.encode(), {"Authorization": "Bearer " + os.environ["HOLDFAST_TOKEN"]}
    )
    try:
        with urllib.request.urlopen(request, timeout=seconds, context=tls) as answer:
            return json.load(answer)
    except (OSError, http.client.HTTPException) as error:
        print(f"{replica}{path}: {error}", flush=True)
        replicas.sort(key=lambda other: other == replica)
        time.sleep(0.1)
        return None


def keep_lease():
    global valid_until
    process, drained = random.randrange(1, 2**53), ""
    while True:
        sent, answer, drained = now(), post(f"/lead?region={region}&process={process}{drained}"), ""
        if not answer:
            continue
        with lock:
            valid_until = sent + answer["validMs"] / 2000
            if answer["asksDrained"] and not database.execute("SELECT 1 FROM holdfast_outbox").fetchone():
                drained = f"&drained={answer['closing']}"
        time.sleep(max(0, sent + answer["againMs"] / 1000 - now()))


def relay():
    others = "&".join(f"region={other}" for other in REGIONS if other != region)
    while True:
        with lock:
            rows = database.execute("SELECT * FROM holdfast_outbox ORDER BY sequence LIMIT 500").fetchall()
        # Raise the incarnation if you restore the database. Otherwise new writes count as repeated ones.
        writes = [
            {"origin": region, "incarnation": 1, "sequence": s, "key": key, "value": value} for s, key, value in rows
        ]
        if rows and post(f"/append?{others}", json.dumps(writes), seconds=10):
            with lock, database:
                database.execute("DELETE FROM holdfast_outbox WHERE sequence <= ?", [rows[-1][0]])
        else:
            time.sleep(0.05)


class Routes(http.server.BaseHTTPRequestHandler):
    def body(self):
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))

    def answer(self, status):
        self.send_response_only(status)
        self.end_headers()

    def do_PUT(self):
        """PUT /orders/ID takes an order. After 503, or without an answer, the client repeats it in the next region."""
        request, body = self.path.removeprefix("/orders/"), self.body()
        try:
            with lock, database:
                status = 503 if now() >= valid_until else 201 if apply(request, body.decode()) else 200
                if status == 201:
                    database.execute("INSERT INTO holdfast_outbox (id, value) VALUES (?, ?)", [request, body.decode()])
        except (ValueError, KeyError, TypeError, OverflowError):
            status = 400
        self.answer(status)

    def do_POST(self):
        """The leading replica posts the writes of the other regions; a batch can come twice. Protect this in production."""
        writes = [json.loads(line) for line in self.body().splitlines()]
        with lock, database:
            for write in writes:
                apply(write["key"], base64.b64decode(write["valueBase64"]))
        self.answer(204)


signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
threading.excepthook = lambda failure: (sys.excepthook(*failure[:3]), os._exit(70))
for work in keep_lease, relay:
    threading.Thread(target=work, daemon=True).start()
with contextlib.suppress(KeyboardInterrupt):
    http.server.ThreadingHTTPServer(("127.0.0.1", int(port)), Routes).serve_forever()
