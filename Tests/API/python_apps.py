"""The applications that the tests of the Python client run in web servers."""

import contextlib
import json
import os
import sqlite3
import time
from collections.abc import Iterator
from typing import Any

import holdfast


def connect(database: str) -> Any:
    if database.startswith("host="):
        import psycopg

        return psycopg.connect(database, autocommit=True)
    return sqlite3.connect(database, timeout=60, check_same_thread=False, isolation_level=None)


def record(connection: Any, entry: holdfast.Entry) -> None:
    """An effect that is neither idempotent nor commutative."""
    connection.execute(f"INSERT INTO effects SELECT coalesce(max(number), 0) + 1, {int(entry.value)} FROM effects")


def wsgi() -> holdfast.Receiver:
    return holdfast.Receiver(lambda: connect(os.environ["DATABASE"]), record)


def asgi() -> object:
    return wsgi().asgi


def observed_service() -> object:
    """The service of the guide, which also logs each write that its lease admits."""
    import flask
    import service

    write = service.lease.write

    @contextlib.contextmanager
    def logged_write() -> Iterator[int]:
        asked = time.monotonic()
        with write() as epoch:
            order = flask.request.view_args["order"]
            with open("../admitted.jsonl", "a") as log:
                log.write(json.dumps([order, service.lease.region, epoch, asked, time.monotonic(), os.getpid()]) + "\n")
            yield epoch

    service.lease.write = logged_write
    return service.app
