"""What a receiver accepts as its database."""

import functools
import sys
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Protocol

from ._connection import ConnectionSource, check_connection
from ._database import Apply, Source, misuse
from ._process import current_process
from ._tenants import TenantScope


@dataclass(frozen=True)
class DjangoDatabase:
    """The database with this alias in Django's setting DATABASES, for a `Receiver`."""

    alias: str = "default"


# The types of the optional packages would accept any argument wherever those packages are not installed.
class _Connection(Protocol):
    def cursor(self) -> Any: ...


class _Engine(Protocol):
    def raw_connection(self) -> Any: ...


Connectable = _Connection | Callable[[], object] | _Engine | DjangoDatabase


def source_factory(given: Connectable, apply: Apply, scope: TenantScope | None) -> Callable[[], Source]:
    """Returns a function that creates the source of the calling process. Nothing connects yet."""
    if isinstance(given, DjangoDatabase):
        from ._django import DjangoSource

        return functools.partial(DjangoSource, given.alias, apply, scope)
    if (engines := sys.modules.get("sqlalchemy.engine")) and isinstance(given, engines.Engine):
        from ._sqlalchemy import engine_source_factory

        return engine_source_factory(given, apply, scope)
    # A connection of sqlite3 is callable too.
    if callable(given) and not hasattr(given, "cursor"):
        return functools.partial(ConnectionSource, given, True, apply, scope)
    check_connection(given)
    creator = current_process()

    def given_connection() -> object:
        if current_process() != creator:
            raise misuse("Its connection was opened before a fork. Pass it a function that opens one instead.")
        return given

    return functools.partial(ConnectionSource, given_connection, False, apply, scope)
