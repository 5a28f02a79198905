#!/usr/bin/env python3
"""Counts the instructions that the tool spends on each entry, and fails if one is over 5 % above tool_counts.json."""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

BASELINE = Path(__file__).with_suffix(".json")
SIZES = (2000, 6000)
# The order matters: 'append' fills the store, and 'park' makes the dead letters.
COMMANDS = (
    "append store --region eu --incarnation 1 writes",
    "records store --values utf8",
    "records store --values utf8 --format csv",
    "records store --values utf8 --format table",
    "recover store --to recovered",
    "park store --region eu --key-prefix user: --yes",
    "dlq export store",
)


def instructions(tool: str, writes: int) -> list[int]:
    with tempfile.TemporaryDirectory() as directory:
        lines = (
            json.dumps({"origin": "us", "sequence": n, "key": f"user:{n}", "value": f"order {n * 7919} is paid " * 6})
            for n in range(1, writes + 1)
        )
        Path(directory, "writes").write_text("\n".join(lines))

        def run(*command: str) -> str:
            return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=True).stderr

        run(tool, "init", "store", "--local", "us", "--regions", "us,eu")
        reports = (run("valgrind", "--tool=callgrind", tool, *command.split()) for command in COMMANDS)
        return [int(re.findall(r"Collected : (\d+)", report)[0]) for report in reports]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tool", type=os.path.abspath, help="a release build of holdfast, without debug information")
    parser.add_argument("--accept", action="store_true", help="store the current counts")
    options = parser.parse_args()
    # The difference between two sizes leaves out the start of the program.
    small, large = (instructions(options.tool, writes) for writes in SIZES)
    counts = {name: (b - a) // (SIZES[1] - SIZES[0]) for name, a, b in zip(COMMANDS, small, large, strict=True)}
    if options.accept:
        BASELINE.write_text(json.dumps(counts, indent=2) + "\n")
    accepted = json.loads(BASELINE.read_text())
    for name, count in counts.items():
        print(f"{name:50} {count:7,} instructions for an entry; accepted: {accepted[name]:,}")
    if any(count > accepted[name] * 1.05 for name, count in counts.items()):
        sys.exit("Some counts are above the accepted ones. Correct the code, or run Tools/counts --accept.")


if __name__ == "__main__":
    main()
