"""The settings of a PostgreSQL session that the receiver tracks, and the statements that read and change them."""

from collections.abc import Collection, Iterable, Mapping

Settings = dict[str, str]

# These decide which tables a statement finds and may use. The user comes first, because changing it resets the role.
TENANT_SETTINGS = ("session_authorization", "role", "search_path")
USER_SETTINGS = ("session_authorization", "role")
SAFETY_SETTINGS = ("synchronous_commit", "lock_timeout", "idle_in_transaction_session_timeout")


def columns_of(names: Iterable[str]) -> str:
    """The columns of a query that reads these settings."""
    return ", ".join(f"current_setting('{name}')" for name in names)


def assign(settings: Mapping[str, str], *, is_local: bool) -> str:
    """A statement that changes the settings in order. It has no parameters, so it can share a round trip."""
    calls = []
    for name, value in settings.items():
        escaped = value.replace("\\", "\\\\").replace("'", "''")
        calls.append(f"set_config('{name}', E'{escaped}', {is_local})")
    if len(calls) <= 1:
        return f"SELECT {calls[0]};" if calls else ""
    # The drivers take time for each result and each column, so there is only one of each. Without the schema, an
    # application's own concat(text, text) would be a better match, and might not evaluate its arguments in order.
    return f"SELECT pg_catalog.concat({', '.join(calls)});"


def difference(wanted: Settings, current: Settings) -> Settings:
    """What must be assigned to get from `current` to `wanted`."""
    return subset(wanted, {name for name in wanted if wanted[name] != current[name]})


def subset(settings: Settings, names: Collection[str]) -> Settings:
    """The settings with these names. Changing the user resets the role, so the role is then included."""
    has_user = "session_authorization" in names
    return {name: value for name, value in settings.items() if name in names or (name == "role" and has_user)}
