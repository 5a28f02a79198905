"""Extracts the symbol graphs of the public modules from a build, for the API reference and the test of the API."""

import json
import pathlib
import re
import subprocess

ROOT = pathlib.Path(__file__).resolve().parents[1]


def products() -> list[str]:
    """The modules of the package's library products."""
    return re.findall(r'\.library\(name: "\w+", targets: \["(\w+)"', (ROOT / "Package.swift").read_text())


def exported_modules() -> list[str]:
    sources = "".join(path.read_text() for path in ROOT.glob("Sources/**/*.swift"))
    return re.findall(r"^@_exported public import (\w+)", sources, re.MULTILINE)


def extract(module: str, build: pathlib.Path, directory: pathlib.Path, *options: str) -> None:
    """Writes the module's graphs into `directory`. `build` is the resolved path of the directory with the programs."""
    target = json.loads(subprocess.check_output(["swiftc", "-print-target-info"]))["target"]["triple"]
    command = ["swift", "symbolgraph-extract", "-module-name", module, "-target", target, "-output-dir", directory]
    command += ["-I", build / "Modules", "-module-cache-path", build / "ModuleCache", "-skip-synthesized-members"]
    # The modules of C libraries must be found as they were during the build.
    plan = (build.parents[1] / f"{build.name}.yaml").read_text()
    (compilation,) = re.findall(f'"-module-name","{module}".*', plan)
    command += [word for flag in re.findall(r'"-Xcc","([^"]+)"', compilation) for word in ("-Xcc", flag)]
    subprocess.run([*command, *options], check=True)
