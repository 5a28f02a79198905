"""One region of an order service."""

import json
import os
import sqlite3

import flask
import holdfast


def connect() -> sqlite3.Connection:
    database = sqlite3.connect("orders.sqlite", check_same_thread=False)
    database.execute("CREATE TABLE IF NOT EXISTS orders (id TEXT PRIMARY KEY, item TEXT, count INTEGER)")
    return database


def apply(database: sqlite3.Connection, entry: holdfast.Entry) -> None:
    # A customer who gets no response orders again with the same ID, and the first order wins.
    database.execute("INSERT OR IGNORE INTO orders VALUES (?, ?, ?)", [entry.key.decode(), *json.loads(entry.value)])


node = holdfast.Client(os.environ["NODES"].split(","))
lease = holdfast.Lease(node, region=os.environ["REGION"]).start()
receiver = holdfast.Receiver(connect, apply, token=os.environ["RECEIVER_TOKEN"])
app = flask.Flask(__name__)
app.add_url_rule("/writes", "writes", lambda: receiver, methods=["POST"])


@app.put("/orders/<order>")
def place(order: str) -> tuple[dict[str, str], int]:
    match flask.request.get_json():
        case {"item": str(item), "count": int(count)} if item.isprintable() and 0 < count < 1000:
            with lease.write() as epoch:
                node.append(["us", "eu", "ap"], [holdfast.put(order, json.dumps([item, count]))], epoch=epoch)
            return {"id": order}, 200
    return {"error": "An order needs an item, and a count from 1 to 999."}, 400


@app.errorhandler(holdfast.Error)
def refuse(error: holdfast.Error) -> tuple[dict[str, str], int]:
    return {"error": str(error)}, 413 if error.status == 413 else 503
