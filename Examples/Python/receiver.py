"""receiver.py DATABASE PORT: applies a queue to a SQLite database, with compression and pipelining."""

import os
import sqlite3
import sys

import holdfast
import uvicorn


def apply(database: sqlite3.Connection, entry: holdfast.Entry) -> None:
    if entry.kind == "delete":
        database.execute("DELETE FROM data WHERE key = ?", [entry.key])
    else:
        database.execute("INSERT OR REPLACE INTO data VALUES (?, ?)", [entry.key, entry.value])


database = sqlite3.connect(sys.argv[1], timeout=30, check_same_thread=False)
database.execute("PRAGMA journal_mode = WAL")
database.execute("CREATE TABLE IF NOT EXISTS data (key BLOB PRIMARY KEY, value BLOB NOT NULL)")
receiver = holdfast.Receiver(database, apply, token=os.environ["RECEIVER_TOKEN"])
uvicorn.run(receiver.asgi, host="127.0.0.1", port=int(sys.argv[2]), log_level="warning")
