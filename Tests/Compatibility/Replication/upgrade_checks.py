"""The expectations and checks that upgrade_replicas.py and upgrade_plugs.py share."""

import json
import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import builds

sys.path.insert(0, str(builds.ROOT / "Tests/API"))
# The harness requires this variable, but here each member names its own program.
os.environ.setdefault("HOLDFAST_PROGRAMS", "")

import harness

# The newest command versions of the previous release and of the current code.
OLD_VERSION = 12
NEW_VERSION = 13
TIMEOUT_SECONDS = 120
# The name of a member of a still earlier release, which exists only as the reports that the test plants.
ANCIENT = "ancient"


class Failure(Exception):
    """The cluster has broken a promise."""


def check(holds: object, failure: str) -> None:
    if not holds:
        raise Failure(failure)


def say(text: str) -> None:
    print(time.strftime("%T"), text, flush=True)


def ancient_report(version: int) -> dict[str, object]:
    """A current report of a member that knows no command version above `version`."""
    now = time.time_ns() // 1_000_000
    return {"member": ANCIENT, "syncedIndex": 0, "digestIndex": 0, "digest": "", "at": now, "version": version}


def ask_socket(directory: Path, request: str) -> Any:
    """Returns the JSON of the control socket's response, in which an error has a `code`; None if nothing listens."""
    try:
        return json.loads(harness.ask_socket(directory, request).partition(" ")[2])
    except (FileNotFoundError, ConnectionRefusedError):
        return None


def check_refusal(response: Any, code: str, *names: str) -> None:
    """Checks that a response of the socket is an error with this code, whose message names these members."""
    is_expected = response.get("code") == code and all(name in response["message"] for name in names)
    check(is_expected, f"expected a refusal with {code} that names {names}, but got {response}")


def named_in_notices(health: Any, names: list[str]) -> list[str]:
    return [name for name in names if any(name in notice for notice in health.get("notices", []))]


def check_store(tool: Path, directory: Path) -> None:
    """Checks that the store of a member that has stopped is undamaged, has entries, and was not set aside."""
    command = [str(tool), "check", str(directory), "--level", "deep", "--format", "json"]
    result = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)
    check(result.returncode == 0, f"the check of {directory} has failed: {result.stdout}{result.stderr}")
    check(json.loads(result.stdout)["entries"], f"{directory} has lost its entries: {result.stdout}")
    marks = [path.name for mark in ("set-aside-*", "NEEDS_SNAPSHOT", "DIVERGED") for path in directory.glob(mark)]
    check(not marks, f"{directory} has {marks}")
