"""Shows an observer the statements of one connection, by giving that connection a subclass of its cursor class.

A cursor whose class the application chooses explicitly is not observed.
"""

import contextlib
import functools
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

PLACEHOLDER = re.compile(r"%%|%(?:\((\w+)\))?[sbt]")
NAME = re.compile(r"[\w.]+")

# Gets each statement in lower case, before it runs.
Observer = Callable[[str], None]
# The observer of each connection that is applying a batch. The application may keep a cursor for later batches.
_observers: dict[int, Observer] = {}


@contextlib.contextmanager
def observing(connection: Any, observer: Observer) -> Iterator[None]:
    """Observes the connection's default cursors, which include those of the ORMs."""
    # A tracing agent may have wrapped the connection and the cursor in proxies.
    with connection.cursor() as cursor:
        key, default_class = _connection_id(cursor), cursor.__class__
    factory = connection.cursor_factory
    # The drivers also accept a function, which cannot be subclassed.
    subclass = _observed_subclass(base) if isinstance(base := factory or default_class, type) else None
    try:
        _observers[key] = observer
        if subclass:
            connection.cursor_factory = subclass
        yield
    finally:
        if subclass and connection.cursor_factory is subclass:
            connection.cursor_factory = factory
        _observers.pop(key, None)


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
            if observer := _observers.get(_connection_id(cursor)):
                observer(_statement(cursor, method, [*arguments, *options.values()]))
            return getattr(super(subclass, cursor), method)(*arguments, **options)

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
