"""service.py NODE_URL PORT: queues writes for the region eu in a local holdfast-node, and receives them on PORT."""

import json
import os
import sqlite3
import sys
from wsgiref.simple_server import make_server

import holdfast


def apply(database: sqlite3.Connection, entry: holdfast.Entry) -> None:
    if entry.kind == "delete":
        database.execute("DELETE FROM data WHERE key = ?", [entry.key.decode()])
    else:
        database.execute("INSERT OR REPLACE INTO data VALUES (?, ?)", [entry.key.decode(), entry.value.decode()])


# The region eu is still away. The node keeps these writes, even if it is killed.
with holdfast.Client(sys.argv[1]) as node:
    node.append("eu", [holdfast.put("user:7", "blue"), holdfast.put("user:7", "green")])

# A batch comes again if the response is lost. The receiver recognises its writes by their identities.
database = sqlite3.connect(":memory:")
database.execute("CREATE TABLE data (key TEXT PRIMARY KEY, value TEXT)")
receiver = holdfast.Receiver(database, apply, token=os.environ["RECEIVER_TOKEN"])
with make_server("127.0.0.1", int(sys.argv[2]), receiver) as region:
    while (data := dict(database.execute("SELECT * FROM data"))).get("user:7") != "green":
        region.handle_request()
print(json.dumps(data))
