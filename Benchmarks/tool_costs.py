#!/usr/bin/env python3
"""Measures the processor time and peak resident memory of the tool's subcommands, and prints a Markdown table.

Each write of a store has a different key and a value of about 35 bytes. The files are below TMPDIR."""

import argparse
import os
import subprocess
import tempfile
from pathlib import Path

# The order matters: 'diff' reads the backup, and 'load' reads the dump.
COMMANDS = {
    "stats": "stats store",
    "records --key": "records store --region eu --key user:7",
    "check --level deep": "check store --level deep",
    "backup": "backup store --to backup",
    "diff": "diff store backup",
    "compact": "compact store --to compacted",
    "dump": "dump store",
    "load": "load loaded dump.out",
    "recover": "recover store --to recovered",
}


def run(tool: str, command: str, directory: Path) -> str:
    """Runs a subcommand with its output in SUBCOMMAND.out, and returns its cost as a cell of the table."""
    arguments = command.split()
    with open(directory / f"{arguments[0]}.out", "wb") as output, open(directory / "errors", "wb") as errors:
        process = subprocess.Popen([tool, *arguments], cwd=directory, stdout=output, stderr=errors)
        _, status, usage = os.wait4(process.pid, 0)
    if status != 0:
        raise SystemExit(f"'holdfast {command}' failed:\n{(directory / 'errors').read_text()}")
    return f"{usage.ru_utime + usage.ru_stime:.1f} s, {usage.ru_maxrss / 1024:.0f} MiB"


def measure(tool: str, writes: int) -> list[str]:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        with open(directory / "writes.jsonl", "w") as file:
            for number in range(1, writes + 1):
                value = f"order {number} has the total {number * 7919 % 1_000_003}"
                file.write(f'{{"origin":"us","sequence":{number},"key":"user:{number}","value":"{value}"}}\n')
        run(tool, "init store --local us --regions us,eu", directory)
        run(tool, "append store --region eu --incarnation 0 writes.jsonl", directory)
        return [run(tool, command, directory) for command in COMMANDS.values()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tool", type=os.path.abspath, help="a release build of holdfast")
    parser.add_argument("writes", type=int, nargs="*", default=[1_000_000, 10_000_000], help="the sizes of the stores")
    options = parser.parse_args()
    columns = [measure(options.tool, writes) for writes in options.writes]
    print("| Subcommand |", *(f"{writes:,} writes |" for writes in options.writes))
    print("|---|" + "--:|" * len(columns))
    for name, *cells in zip(COMMANDS, *columns, strict=True):
        print(f"| `{name}` |", *(f"{cell} |" for cell in cells))


if __name__ == "__main__":
    main()
