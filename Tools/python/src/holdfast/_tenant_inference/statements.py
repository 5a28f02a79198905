"""Recognises the changes of settings in the text of a statement or a function, which must be in lower case."""

import enum
import functools
import re
from collections.abc import Iterable, Iterator

from .._postgres_settings import SAFETY_SETTINGS, TENANT_SETTINGS


class Scope(enum.Enum):
    LOCAL = enum.auto()
    SESSION = enum.auto()
    UNKNOWN = enum.auto()


# The name of a setting, and the scope of its change.
Change = tuple[str, Scope]
# The name in a call of set_config that computes it.
ANY_SETTING = "*"

SYNONYMS = {"schema": "search_path", "authorization": "session_authorization"}
NAMES = "|".join([*TENANT_SETTINGS, *SAFETY_SETTINGS, *SYNONYMS])
# Without LOCAL, SET must begin a statement, because an UPDATE can set a column with the name 'role'.
SET = re.compile(
    rf'(?:\bset\s+(local)|(?:^|;)(?:\s|--.*\n|/\*(?s:(?!\*/).)*\*/)*+(?:re)?set)\s+(?:session\s+)*"?({NAMES})\b'
)
SET_CONFIG = re.compile(r"\bset_config\s*\(\s*(?:'([\w.]*)'(?:::\w+)?\s*(,)?)?")
IS_LOCAL = re.compile(r"\s*'?(t|true|f|false)'?(?:::\w+)?\s*")
# In procedural code, a statement can also begin after a keyword, or in a string for EXECUTE.
PROCEDURAL_START = re.compile(r"(?:['$]|\b(?:begin|then|else|loop)\b)(?=\s*(?:(?:re)?set\s|--|/\*))")
LITERAL_OR_COMMENT = re.compile(r"--[^\n]*|/\*.*?\*/|\be'(?:[^'\\]|\\.|'')*+'|'[^']*'", re.DOTALL)
PUNCTUATION = re.compile(rf"{LITERAL_OR_COMMENT.pattern}|[(),]", re.DOTALL)
# An application repeats the few short statements that select its tenants. Longer ones are not worth their memory.
CACHED_CHARACTERS_MAX = 200


def changes_in_statement(text: str) -> tuple[Change, ...]:
    if "set" not in text:
        return ()
    return _parse_cached(text) if len(text) <= CACHED_CHARACTERS_MAX else _parse(text)


def _parse(text: str) -> tuple[Change, ...]:
    return tuple(changes_in(text, is_procedural=text.lstrip().startswith("do")))


_parse_cached = functools.lru_cache(maxsize=256)(_parse)


def changes_in(text: str, *, is_procedural: bool) -> Iterator[Change]:
    code = text
    if is_procedural:
        code = PROCEDURAL_START.sub(";", text)
    elif ";" in text:
        code = LITERAL_OR_COMMENT.sub(" ", text)
    for local, name in SET.findall(code):
        yield SYNONYMS.get(name, name), Scope.LOCAL if local else Scope.SESSION
    for call in SET_CONFIG.finditer(text):
        name, comma = call[1] or "", call[2]
        if comma and (name in TENANT_SETTINGS or name in SAFETY_SETTINGS):
            yield name, _scope_of_call(text, call.end())
        # Only the application's own settings have a dot in their names.
        elif not comma and "." not in name:
            yield ANY_SETTING, _scope_of_call(text, call.end())


def _scope_of_call(text: str, start: int) -> Scope:
    """Reads the last argument of the call of set_config. `start` is within its parentheses."""
    depth = 0
    for token in PUNCTUATION.finditer(text, start):
        if token[0] == "," and depth == 0:
            start = token.end()
        depth += {"(": 1, ")": -1}.get(token[0], 0)
        if depth < 0:
            if literal := IS_LOCAL.fullmatch(text, start, token.start()):
                return Scope.LOCAL if literal[1].startswith("t") else Scope.SESSION
            break
    return Scope.UNKNOWN


def scope_by_name(changes: Iterable[Change]) -> dict[str, Scope]:
    """Combines the changes of one statement. If their scopes differ, the text does not say which one takes effect."""
    scopes: dict[str, Scope] = {}
    for name, scope in changes:
        scopes[name] = scope if scopes.get(name, scope) is scope else Scope.UNKNOWN
    return scopes


def is_called(function: str, text: str) -> bool:
    return function in text and bool(re.search(rf'\b{re.escape(function)}"?\s*\(', text))
