"""Recognises the statements of `apply` after which the receiver has work to do, so that other entries cost nothing.

Asking the server would take a round trip for each entry. It also cannot tell SET from SET LOCAL before the commit.
"""

import contextlib
import functools
import re
import threading
from collections.abc import Callable, Iterator, Mapping
from typing import Any

# These decide which tables a statement finds and may use. The user comes first, because changing it resets the role.
TENANT_SETTINGS = ("session_authorization", "role", "search_path")
SAFETY_SETTINGS = ("synchronous_commit", "lock_timeout", "idle_in_transaction_session_timeout")
SYNONYMS = {"schema": "search_path", "authorization": "session_authorization"}
NAMES = "|".join([*TENANT_SETTINGS, *SAFETY_SETTINGS, *SYNONYMS])
# Without LOCAL, SET must begin a statement, because an UPDATE can set a column with the name 'role'.
SET = re.compile(
    rf'(?:\bset\s+(local)|(?:^|;)(?:\s|--.*\n|/\*(?s:(?!\*/).)*\*/)*+(?:re)?set)\s+(?:session\s+)*"?({NAMES})\b'
)
SET_CONFIG = re.compile(rf"\bset_config\s*\(\s*'({NAMES})'.*?,\s*'?(t|true|f|false)'?(?:::\w+)?\s*\)", re.DOTALL)
PLACEHOLDER = re.compile(r"%%|%(?:\((\w+)\))?[sbt]")

# Gets each statement in lower case, before it runs.
Observer = Callable[[str], None]
# The observer of each thread that is applying a batch. A cursor can outlive its batch.
_observers: dict[int, Observer] = {}


def assignments(statement: str) -> Iterator[tuple[str, bool]]:
    """The settings of interest that a statement in lower case changes, each with whether the change is local."""
    for scope, name in SET.findall(statement):
        yield SYNONYMS.get(name, name), bool(scope)
    for name, is_local in SET_CONFIG.findall(statement):
        yield name, is_local.startswith("t")


def is_called(function: str, statement: str) -> bool:
    return bool(re.search(rf'\b{re.escape(function)}"?\s*\(', statement))


@contextlib.contextmanager
def observing(connection: Any, default_factory: type, observer: Observer) -> Iterator[None]:
    """Observes the cursors that the connection creates, which include those of the ORMs."""
    thread, factory = threading.get_ident(), connection.cursor_factory
    try:
        _observers[thread] = observer
        # psycopg2 also accepts a function, which cannot be subclassed.
        if factory is None or isinstance(factory, type):
            connection.cursor_factory = _observed(factory or default_factory)
        yield
    finally:
        connection.cursor_factory = factory
        _observers.pop(thread, None)


# The cache is bounded, because a tracing agent can create a class for each connection.
@functools.lru_cache(maxsize=32)
def _observed(factory: Any) -> type:
    def execute(cursor: Any, query: Any, *arguments: Any, **options: Any) -> Any:
        if observer := _observers.get(threading.get_ident()):
            text = (query if isinstance(query, str) else _text(query, cursor)).lower()
            if "set_config" in text:
                text = _with_parameters(text, arguments[0] if arguments else options.get("params", options.get("vars")))
            observer(text)
        return factory.execute(cursor, query, *arguments, **options)

    return type(factory.__name__, (factory,), {"execute": execute})


def _text(query: Any, cursor: Any) -> str:
    if isinstance(query, bytes):
        return query.decode("latin-1")
    if hasattr(query, "as_string"):
        return str(query.as_string(cursor))
    # A template string of Python 3.14.
    return "?".join(getattr(query, "strings", ()))


def _with_parameters(text: str, parameters: Any) -> str:
    """The name and the scope of set_config can be parameters, as they are with SQLAlchemy's `func`."""
    named = {name.lower(): value for name, value in parameters.items()} if isinstance(parameters, Mapping) else {}
    positional = iter(parameters or ())

    def substitute(match: re.Match[str]) -> str:
        if match[0] == "%%":
            return "%"
        return repr(named.get(match[1]) if match[1] else next(positional, None)).lower()

    return PLACEHOLDER.sub(substitute, text)
