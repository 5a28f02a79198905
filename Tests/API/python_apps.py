"""The applications that the tests of the Python client run in web servers."""

import os
import sqlite3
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
    return holdfast.Receiver(lambda: connect(os.environ["DATABASE"]), record, allow_anonymous=True)


def asgi() -> object:
    return wsgi().asgi


def sqlalchemy_url(database: str, driver: str = "psycopg") -> str:
    if database.startswith("host="):
        return f"postgresql+{driver}://?{database.replace(' ', '&')}"
    return f"sqlite:///{database}"


def django_settings(database: str) -> dict[str, Any]:
    if database.startswith("host="):
        fields = dict(field.split("=") for field in database.split())
        names = {"NAME": fields["dbname"], "HOST": fields["host"], "USER": fields["user"]}
        return {"ENGINE": "django.db.backends.postgresql"} | names
    return {"ENGINE": "django.db.backends.sqlite3", "NAME": database}
