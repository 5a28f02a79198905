"""Asks the programs which subcommands, options and routes they have."""

import functools
import json
import subprocess
from collections.abc import Iterator

from commands import Row
from harness import PROGRAMS, Node

# Everything else needs an action, so a new command counts as a change until it is listed here.
UNCHANGING = {
    *(f"holdfast {name}" for name in ["check", "diff", "digest", "doctor", "dump", "get", "help", "history", "info"]),
    *(f"holdfast {name}" for name in ["lost", "queues", "records", "snapshot", "stats", "version"]),
    *(f"holdfast dlq {name}" for name in ["export", "list", "show"]),
    *(f"holdfast region {name}" for name in ["follow", "plan", "status"]),
    *(f"holdfast replication {name}" for name in ["check-source", "status"]),
    *["holdfast-node check-config", "holdfast-node help", "holdfast-node status", "POST /backup", "POST /read"],
    # These two take no existing store.
    *["holdfast crashtest", "holdfast simulate"],
}


def subcommands(program: str) -> set[str]:
    def names(command: Row) -> Iterator[str]:
        if not command.get("subcommands"):
            yield command["commandName"]
        for child in command.get("subcommands", []):
            yield from (f"{command['commandName']} {name}" for name in names(child))

    return set(names(json.loads(subprocess.check_output([PROGRAMS / program, "--experimental-dump-help"]))["command"]))


def routes(node: Node) -> set[str]:
    """The routes whose method is not GET."""
    paths = node.get("/openapi.json").json["paths"]
    return {f"{method.upper()} {path}" for path, methods in paths.items() for method in methods if method != "get"}


@functools.cache
def offers(subcommand: str, word: str) -> bool:
    """Whether a subcommand has that option or subcommand. Histories also run on the programs of earlier releases."""
    return f"\n  {word} " in subprocess.check_output([PROGRAMS / "holdfast", subcommand, "--help"], text=True)
