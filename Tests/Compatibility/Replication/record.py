#!/usr/bin/env python3
"""Records the replication fixture of a release: a log with its outcomes and digests, and a plug's snapshot files."""

import argparse
import shutil
import subprocess
import tempfile
from pathlib import Path

import builds

FIXTURES = builds.ROOT / "Tests/Compatibility/Fixtures/replication"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("release", help="the fixture's name: a version, or 'unreleased', which is replaced each time")
    code = parser.add_mutually_exclusive_group()
    code.add_argument("--commit", help="the commit to build (default: the working tree)")
    code.add_argument("--build", type=Path, help="a finished build with -enable-testing, such as .build-tests/release")
    options = parser.parse_args()
    fixture = FIXTURES / options.release
    if fixture.exists() and options.release != "unreleased":
        parser.error(f"'{fixture}' exists, and the fixture of a release never changes")
    subprocess.run([builds.ROOT / "Tools/prepare", "zstd"], check=True)
    built = options.build or builds.build(options.commit)
    with tempfile.TemporaryDirectory(prefix="holdfast-record-") as name:
        work = Path(name)
        subprocess.run([builds.link("Recorder", built, work / "recorder")], cwd=work, check=True)
        shutil.rmtree(fixture, ignore_errors=True)
        fixture.mkdir(parents=True)
        for file in (work / "log", work / "snapshot", work / "rollback"):
            compressed = fixture / f"{file.name}.{file.stat().st_size}.zst"
            subprocess.run(["zstd", "--quiet", "-19", "--no-check", file, "-o", compressed], check=True)
            print(compressed.relative_to(builds.ROOT))


if __name__ == "__main__":
    main()
