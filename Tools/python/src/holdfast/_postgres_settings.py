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
    """Statements that change the settings. They have no parameters, so they can share a round trip with others."""
    escaped = {name: value.replace("\\", "\\\\").replace("'", "''") for name, value in settings.items()}
    return "".join(f"SELECT set_config('{name}', E'{value}', {is_local});" for name, value in escaped.items())


def difference(wanted: Settings, current: Settings) -> Settings:
    """What must be assigned to get from `current` to `wanted`."""
    return subset(wanted, {name for name in wanted if wanted[name] != current[name]})


def subset(settings: Settings, names: Collection[str]) -> Settings:
    """The settings with these names. Changing the user resets the role, so the role is then included."""
    has_user = "session_authorization" in names
    return {name: value for name, value in settings.items() if name in names or (name == "role" and has_user)}
