"""Recognises the statements of `apply` after which the receiver has work to do, so that other entries cost nothing.

Asking the server would take a round trip for each entry. It also cannot tell SET from SET LOCAL before the commit.
"""

import contextlib
import functools
import re
import sys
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
# In procedural code, a statement can also begin after a keyword, or in a string for EXECUTE.
PROCEDURAL_START = re.compile(r"(?:['$]|\b(?:begin|then|else|loop)\b)(?=\s*(?:(?:re)?set\s|--|/\*))")
LITERAL_OR_COMMENT = re.compile(r"--[^\n]*|/\*.*?\*/|\be'(?:[^'\\]|\\.|'')*+'|'[^']*'", re.DOTALL)
PLACEHOLDER = re.compile(r"%%|%(?:\((\w+)\))?[sbt]")

# Gets each statement in lower case, before it runs.
Observer = Callable[[str], None]
# The observer of each connection that is applying a batch, by the connection's ID.
_observers: dict[int, Observer] = {}


def assignments(statement: str, *, is_procedural: bool) -> Iterator[tuple[str, bool]]:
    """The settings of interest that a statement in lower case changes, each with whether the change is local."""
    code = statement
    if is_procedural:
        code = PROCEDURAL_START.sub(";", statement)
    elif ";" in statement:
        code = LITERAL_OR_COMMENT.sub(" ", statement)
    for scope, name in SET.findall(code):
        yield SYNONYMS.get(name, name), bool(scope)
    for name, is_local in SET_CONFIG.findall(statement):
        yield name, is_local.startswith("t")


def is_called(function: str, statement: str) -> bool:
    return bool(re.search(rf'\b{re.escape(function)}"?\s*\(', statement))


@contextlib.contextmanager
def observing(connection: Any, observer: Observer, *, is_psycopg3: bool) -> Iterator[None]:
    """Observes the cursors of the connection, which include those of the ORMs.

    The drivers have no hook for this, and an application can choose the class of each cursor. So this wraps `execute`
    in the drivers' classes. The basic class of psycopg2 cannot be changed, so its connection gets a subclass.
    """
    # A tracing agent may have wrapped the connection and the cursor in proxies.
    with connection.cursor() as cursor:
        key, default_class = _connection_id(cursor), cursor.__class__
    factory, subclass = connection.cursor_factory, None
    if is_psycopg3:
        _wrap_execute(sys.modules["psycopg"].Cursor)
    else:
        if extras := sys.modules.get("psycopg2.extras"):
            for each in extras.DictCursor, extras.RealDictCursor, extras.NamedTupleCursor:
                _wrap_execute(each)
        # psycopg2 also accepts a function, which cannot be subclassed.
        if isinstance(base := factory or default_class, type):
            subclass = _observed_subclass(base)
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


@functools.cache
def _wrap_execute(cursor_class: Any) -> None:
    cursor_class.execute = _observed(cursor_class.execute)


# The cache is bounded, because a tracing agent can create a class for each connection.
@functools.lru_cache(maxsize=32)
def _observed_subclass(base: Any) -> type:
    return type(base.__name__, (base,), {"execute": _observed(base.execute)})


def _observed(original: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(original)
    def execute(cursor: Any, query: Any, *arguments: Any, **options: Any) -> Any:
        if observer := _observers.get(_connection_id(cursor)):
            text = (query if isinstance(query, str) else _text(query, cursor)).lower()
            if "set_config" in text:
                text = _with_parameters(text, arguments[0] if arguments else options.get("params", options.get("vars")))
            observer(text)
        return original(cursor, query, *arguments, **options)

    return execute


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
