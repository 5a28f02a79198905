"""Decides whether a write has caused an error of `apply`. Only such an error may turn the write into a dead letter."""

import re
import socket
import sqlite3
from collections.abc import Iterator

from ._errors import Error, Rejected

# The classes of SQLSTATE that concern the connection, the server, other transactions, or the schema and the statement.
# The others are about the data, or were chosen by the application's own RAISE.
OUTAGE_STATES = re.compile("0[38ABFLPZ]|2[04568BD]|3[4BDF]|4[02]|5[3578]|72|F0|HV|XX|2200H")
# A parameter has the wrong type, such as a boolean for an integer column.
TYPE_MISMATCH_STATES = ("42804", "42846")
WRITE_CODES = (sqlite3.SQLITE_CONSTRAINT, sqlite3.SQLITE_MISMATCH, sqlite3.SQLITE_TOOBIG)
# SQLite has one code for a missing table and for a function that refuses its argument.
WRITE_MESSAGES = re.compile(
    "(malformed|bad) JSON|JSON (cannot|path|nested)|integer overflow|user-defined |too many SQL variables"
    "|LIKE or GLOB pattern|ESCAPE expression|fts5: syntax error|Expression tree is too large"
)
# The names of the DB-API, and of the ORMs, for errors without a code that do not depend on the write.
OUTAGE_NAMES = {"OperationalError", "InterfaceError", "TransactionManagementError", "TimeoutError"}
SETUP_MESSAGES = re.compile(r"Cannot operate on a closed|SQLite objects created|Explicit \w+\(\) forbid|can't change")


def chain(error: BaseException, outside: BaseException | None = None) -> Iterator[BaseException]:
    """The error and those that it wraps, outermost first. It stops at `outside`, which the caller was handling."""
    pending: list[BaseException | None] = [error]
    seen = {id(None), id(outside)}
    while pending:
        if id(each := pending.pop()) not in seen and each is not None:
            seen.add(id(each))
            yield each
            pending += [each.__context__, each.__cause__]
            if isinstance(each, BaseExceptionGroup):
                pending += each.exceptions


def sqlstate(error: BaseException) -> str | None:
    state = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    return state if isinstance(state, str) else None


def is_caused_by_write(error: Exception, outside: BaseException | None) -> bool:
    """The outermost error that has a code or is an outage decides. Any other error counts as the write's fault.

    The inner errors come last, because they include those that `apply` was handling when something else failed.
    """
    if isinstance(error, OSError):
        return False
    for each in chain(error, outside):
        # An ORM's error has only a general class, and the driver's error with the code as its cause.
        for coded in each, each.__cause__:
            if coded is not None and (verdict := _by_code(coded)) is not None:
                return verdict
        if _is_outage(each):
            return False
    return True


def _by_code(error: BaseException) -> bool | None:
    if isinstance(error, Error):
        return isinstance(error, Rejected)
    if state := sqlstate(error):
        return state in TYPE_MISMATCH_STATES or not OUTAGE_STATES.match(state)
    if isinstance(error, sqlite3.Error) and (code := getattr(error, "sqlite_errorcode", None)):
        return code & 0xFF in WRITE_CODES or (code == sqlite3.SQLITE_ERROR and bool(WRITE_MESSAGES.match(str(error))))
    return None


def _is_outage(error: BaseException) -> bool:
    names = {kind.__name__ for kind in type(error).__mro__}
    if isinstance(error, (ConnectionError, socket.gaierror, MemoryError)) or names & OUTAGE_NAMES:
        return True
    return "ProgrammingError" in names and bool(SETUP_MESSAGES.match(str(error)))
