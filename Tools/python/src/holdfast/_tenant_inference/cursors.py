"""Shows an observer the statements of one connection, by giving that connection a subclass of its cursor class.

That misses a cursor that is older than the batch, or whose class the application chooses explicitly. On psycopg 3, the
connection itself shows their statements. A connection of psycopg2 has no such means.
"""

import contextlib
import functools
import inspect
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

PLACEHOLDER = re.compile(r"%%|%(?:\((\w+)\))?[sbt]")
NAME = re.compile(r"[\w.]+")

# Gets each statement in lower case, before it runs.
Observer = Callable[[str], None]


@dataclass
class _Observation:
    observer: Observer
    # Whether the observer has seen the current statement. It must not see it twice, nor see its own queries.
    has_seen_statement: bool = False


# The connections that are applying a batch. The application may keep a cursor for later batches.
_observations: dict[int, _Observation] = {}


@contextlib.contextmanager
def observing(connection: Any, observer: Observer) -> Iterator[None]:
    """Observes the connection's default cursors, which include those of the ORMs, and on psycopg 3 all others too."""
    # A tracing agent may have wrapped the connection and the cursor in proxies.
    with connection.cursor() as cursor:
        key, default_class = _connection_id(cursor), cursor.__class__
    factory = connection.cursor_factory
    # The drivers also accept a function, which cannot be subclassed.
    subclass = _observed_subclass(base) if isinstance(base := factory or default_class, type) else None
    try:
        _observations[key] = observation = _Observation(observer)
        if subclass:
            connection.cursor_factory = subclass
        with _observing_other_cursors(connection, observation):
            yield
    finally:
        if subclass and connection.cursor_factory is subclass:
            connection.cursor_factory = factory
        _observations.pop(key, None)


@contextlib.contextmanager
def _observing_other_cursors(connection: Any, observation: _Observation) -> Iterator[None]:
    """Every cursor of psycopg 3 runs a statement by passing a new generator to the `wait` of its connection.

    The statement is among that generator's arguments. Their names are not documented, which is why the default cursors
    do not depend on this. Checking the tenant after each unknown statement instead would slow programs without tenants.
    """
    if not hasattr(connection, "pgconn"):
        yield
        return
    wait, has_own_wait = connection.wait, "wait" in vars(connection)

    def observed_wait(gen: Any, *arguments: Any, **options: Any) -> Any:
        if not observation.has_seen_statement and (statement := _pending_statement(gen)):
            observation.has_seen_statement = True
            # The cursor has sent nothing yet, but it holds the lock, which the observer needs for its own queries.
            connection.lock.release()
            try:
                observation.observer(statement)
            finally:
                observation.has_seen_statement = False
                connection.lock.acquire()
        return wait(gen, *arguments, **options)

    connection.wait = observed_wait
    try:
        yield
    finally:
        if has_own_wait:
            connection.wait = wait
        else:
            del connection.wait


def _pending_statement(generator: Any) -> str:
    """Returns an empty text if the generator does something else than run a cursor's statement."""
    arguments = inspect.getgeneratorlocals(generator) if inspect.isgenerator(generator) else {}
    if "query" not in arguments or "self" not in arguments:
        return ""
    method, parameters = ("executemany", "params_seq") if "params_seq" in arguments else ("execute", "params")
    return _statement(arguments["self"], method, [arguments["query"], arguments.get(parameters)])


def _connection_id(cursor: Any) -> int:
    """A cursor of psycopg 3 can belong to a proxy, which shares its `pgconn` with the real connection."""
    connection = cursor.connection
    return id(getattr(connection, "pgconn", connection))


# The cache is bounded, because a tracing agent can create a class for each connection.
@functools.lru_cache(maxsize=32)
def _observed_subclass(base: type) -> type | None:
    """Returns None if the class does not allow subclasses."""
    # Datadog replaces `psycopg.Cursor` with a proxy, which `type` refuses as a base. The MRO has the real classes.
    real, *ancestors = base.__mro__
    driver_class = next((each for each in ancestors if (each.__module__, each.__name__) == ("psycopg", "Cursor")), None)
    with contextlib.suppress(Exception):
        if driver_class:
            # Below the application's class, the observer also sees the statements that this class adds or rewrites.
            return type(real.__name__, (real, _with_observer(driver_class)), {})
        return _with_observer(real)
    return None


def _with_observer(base: type) -> type:
    def observed(method: str) -> Callable[..., Any]:
        # The application's class decides the names of the parameters, so all arguments pass through unchanged.
        def call(cursor: Any, /, *arguments: Any, **options: Any) -> Any:
            run = getattr(super(subclass, cursor), method)
            if not (observation := _observations.get(_connection_id(cursor))):
                return run(*arguments, **options)
            observation.has_seen_statement = True
            try:
                observation.observer(_statement(cursor, method, [*arguments, *options.values()]))
                return run(*arguments, **options)
            finally:
                observation.has_seen_statement = False

        return call

    methods = {name: observed(name) for name in ("execute", "executemany", "callproc") if hasattr(base, name)}
    subclass: type[Any] = type(base.__name__, (base,), methods)
    return subclass


def _statement(cursor: Any, method: str, arguments: list[Any]) -> str:
    """Returns an empty text for a statement that it cannot read. Only the driver decides whether that is valid."""
    try:
        text = ""
        for argument in arguments:
            if text := _text(argument, cursor).lower():
                break
        if "set_config" not in text:
            return f"{text}()" if method == "callproc" else text
        # Reading an iterator would consume it.
        parameters = next((each for each in arguments if isinstance(each, (list, tuple, Mapping))), ())
        if method == "callproc":
            return f"{text}({', '.join(map(_literal, parameters))})"
        if method == "executemany":
            return ";".join(_with_parameters(text, row) for row in parameters) or text
        return _with_parameters(text, parameters) if parameters else text
    except Exception:  # noqa: BLE001
        return ""


def _text(query: Any, cursor: Any) -> str:
    if isinstance(query, str):
        return query
    # With the encoding SQL_ASCII, psycopg 3 can render a composed statement only as bytes.
    if hasattr(query, "as_bytes"):
        query = query.as_bytes(cursor)
    if isinstance(query, bytes):
        return query.decode(errors="replace")
    if hasattr(query, "as_string"):
        return str(query.as_string(cursor))
    # A template string of Python 3.14.
    return "?".join(getattr(query, "strings", ()))


def _with_parameters(text: str, parameters: Sequence[object] | Mapping[str, object]) -> str:
    """The name and the scope of set_config can be parameters, as they are with SQLAlchemy's `func`."""
    named = {name.lower(): value for name, value in parameters.items()} if isinstance(parameters, Mapping) else {}
    positional = iter(parameters)

    def substitute(match: re.Match[str]) -> str:
        if match[0] == "%%":
            return "%"
        return _literal(named.get(match[1]) if match[1] else next(positional, None))

    return PLACEHOLDER.sub(substitute, text)


def _literal(value: object) -> str:
    """Only a setting's name or a scope matters. Other data must not be taken for a part of the statement."""
    text = str(value).lower() if isinstance(value, (str, bool)) else ""
    return f"'{text}'" if NAME.fullmatch(text) else "?"
