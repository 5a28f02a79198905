"""The settings of a PostgreSQL session that the receiver tracks, and the statements that read and change them."""

from collections.abc import Collection, Iterable

# None stands for the default of a setting that the schema reads. That may be a secret, which no statement may contain.
Settings = dict[str, str | None]

# These decide which tables a statement finds and may use. The user comes first, because changing it resets the role.
TENANT_SETTINGS = ("session_authorization", "role", "search_path")
USER_SETTINGS = ("session_authorization", "role")
SAFETY_SETTINGS = ("synchronous_commit", "lock_timeout", "idle_in_transaction_session_timeout")
# This setting has no effect on a running transaction. Since PostgreSQL 14, the server reports its changes, so RESET ALL
# and the end of the transaction show without a query, even if `apply` has begun another one.
MARKER = "default_transaction_read_only"
# The settings that are tracked whether or not the schema reads them.
STANDARD_SETTINGS = (*TENANT_SETTINGS, *SAFETY_SETTINGS, MARKER)
# PostgreSQL's limit for a function.
ARGUMENTS_MAX = 100


def columns_of(names: Iterable[str]) -> str:
    """The columns of a query that reads these settings."""
    return ", ".join(f"current_setting('{name}')" if name in STANDARD_SETTINGS else _custom(name) for name in names)


def _custom(name: str) -> str:
    """Only a reset reveals the default of a custom setting. This undoes it, and never defines an undefined setting."""
    return (
        f"(SELECT CASE WHEN value <> set_config('{name}', NULL, true) THEN set_config('{name}', value, true) END "
        f"FROM (SELECT current_setting('{name}', true) OFFSET 0) AS setting (value) WHERE value IS NOT NULL)"
    )


def assign(settings: Settings, *, is_local: bool) -> str:
    """A statement that changes the settings in order. It has no parameters, so it can share a round trip."""
    calls = []
    for name, value in settings.items():
        if value is None:
            # A reset would turn an undefined setting from NULL into an empty text.
            is_defined = f"current_setting('{name}', true) IS NOT NULL"
            calls.append(f"CASE WHEN {is_defined} THEN set_config('{name}', NULL, {is_local}) END")
        else:
            escaped = value.replace("\\", "\\\\").replace("'", "''")
            calls.append(f"set_config('{name}', E'{escaped}', {is_local})")
    if len(calls) <= 1:
        return f"SELECT {calls[0]};" if calls else ""
    # The drivers take time for each result and each column, so there is only one of each. Without the schema, an
    # application's own concat(text, text) would be a better match, and might not evaluate its arguments in order.
    groups = [calls[start : start + ARGUMENTS_MAX] for start in range(0, len(calls), ARGUMENTS_MAX)]
    return "".join(f"SELECT pg_catalog.concat({', '.join(group)});" for group in groups)


def difference(wanted: Settings, current: Settings) -> Settings:
    """What must be assigned to get from `current` to `wanted`."""
    return subset(wanted, {name for name in wanted if wanted[name] != current.get(name)})


def subset(settings: Settings, names: Collection[str]) -> Settings:
    """The settings with these names. Changing the user resets the role, so the role is then included."""
    has_user = "session_authorization" in names
    return {name: value for name, value in settings.items() if name in names or (name == "role" and has_user)}
