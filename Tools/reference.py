#!/usr/bin/env python3
"""Builds the API reference of all library products as one static site in .build/reference. Any warning is an error.

HOLDFAST_PROGRAMS can name the directory of an existing build with all traits.
"""

import argparse
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile

import symbol_graphs
from symbol_graphs import ROOT

SITE = ROOT / ".build/reference"


def build_modules() -> pathlib.Path:
    if programs := os.environ.get("HOLDFAST_PROGRAMS"):
        return pathlib.Path(programs).resolve()
    packages = ["liblmdb-dev", "libzstd-dev", "libxxhash-dev", "libsqlite3-dev", "pkg-config"]
    subprocess.run([ROOT / "Tools/prepare", *packages], check=True)
    # This shares the build of the integration tests, and adds only their smallest target.
    executable = subprocess.check_output([ROOT / "Tools/build-tests", "--etcd", "RegionFailoverTests"], text=True)
    return pathlib.Path(executable.strip()).parent.resolve()


def convert(product: str, build: pathlib.Path, archive: pathlib.Path) -> bool:
    """Returns whether DocC has made the product's archive without a warning."""
    print(f"Building the reference of {product} ...", flush=True)
    catalogue = next(ROOT.glob(f"Sources/**/{product}.docc"), None)
    if catalogue is None:
        sys.exit(f"{product} has no landing page. Add {product}.docc/{product}.md to its sources.")
    exported = "-experimental-allowed-reexported-modules=" + ",".join(symbol_graphs.exported_modules())
    with tempfile.TemporaryDirectory() as graphs:
        symbol_graphs.extract(product, build, pathlib.Path(graphs), exported, "-emit-extension-block-symbols")
        options = ["--warnings-as-errors", "--additional-symbol-graph-dir", graphs, "--output-path", str(archive)]
        return subprocess.run(["docc", "convert", catalogue, *options], check=False).returncode == 0


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    build = build_modules()
    with tempfile.TemporaryDirectory() as work:
        archives = {product: pathlib.Path(work, f"{product}.doccarchive") for product in symbol_graphs.products()}
        if failed := [product for product, archive in archives.items() if not convert(product, build, archive)]:
            sys.exit(f"The reference was not built, because of the errors above in {', '.join(failed)}.")
        shutil.rmtree(SITE, ignore_errors=True)
        SITE.parent.mkdir(exist_ok=True)
        options = ["--synthesized-landing-page-name", "Holdfast", "--synthesized-landing-page-topics-style", "list"]
        subprocess.run(["docc", "merge", *archives.values(), *options, "--output-path", SITE], check=True)
    print("To read the reference, run this command, and open http://127.0.0.1:8000/documentation/")
    print(f"  python3 -m http.server --bind 127.0.0.1 --directory {os.path.relpath(SITE)}")


if __name__ == "__main__":
    main()
