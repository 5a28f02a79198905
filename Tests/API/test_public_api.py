"""Compares the public Swift declarations, from the modules' symbol graphs, with the committed list.

With HOLDFAST_RECORD=1, the test adds new declarations to the list. It never removes one.
"""

import json
import os
import pathlib
import re
import subprocess
from collections.abc import Iterator
from typing import Any

from harness import PROGRAMS, ROOT, ProgramTest

LIST = ROOT / "Tests/Compatibility/public-api.txt"


def public_modules() -> list[str]:
    """The modules of the package's products, and those that they export."""
    products = re.findall(r'\.library\(name: "\w+", targets: \["(\w+)"\]', (ROOT / "Package.swift").read_text())
    sources = "".join(path.read_text() for path in ROOT.glob("Sources/**/*.swift"))
    return sorted({*products, *re.findall(r"^@_exported public import (\w+)", sources, re.MULTILINE)})


def declarations(graph: Any) -> Iterator[str]:
    """One line for each declaration and each conformance, without the members that protocols supply."""
    paths = {}
    for symbol in graph["symbols"]:
        identifier = symbol["identifier"]["precise"]
        if "::SYNTHESIZED::" not in identifier:
            paths[identifier] = ".".join(symbol["pathComponents"])
            text = "".join(fragment["spelling"] for fragment in symbol["declarationFragments"])
            # No class can be subclassed, so a caller cannot tell which of its initialisers is the designated one.
            yield f"{paths[identifier]}: {' '.join(text.replace('convenience ', '').split())}"
    for relation in graph["relationships"]:
        protocol = relation.get("targetFallback") or paths.get(relation["target"])
        if relation["kind"] == "conformsTo" and relation["source"] in paths and protocol:
            name = protocol.rpartition(".")[2]
            if name not in ("Copyable", "Escapable", "SendableMetatype", "BitwiseCopyable"):
                yield f"{paths[relation['source']]}: conforms to {name}"


def extract(modules: list[str], build: pathlib.Path, directory: pathlib.Path) -> set[str]:
    target = json.loads(subprocess.check_output(["swiftc", "-print-target-info"]))["target"]["triple"]
    command = ["swift", "symbolgraph-extract", "-target", target, "-I", build / "Modules", "-output-dir", directory]
    command += ["-module-cache-path", build / "ModuleCache", "-skip-synthesized-members"]
    plan = (build.parents[1] / f"{build.name}.yaml").read_text()
    for module in modules:
        # The modules of C libraries must be found as they were during the build.
        (compilation,) = re.findall(f'"-module-name","{module}".*', plan)
        flags = [word for flag in re.findall(r'"-Xcc","([^"]+)"', compilation) for word in ("-Xcc", flag)]
        subprocess.run([*command, *flags, "-module-name", module], check=True)
    graphs = [json.loads(path.read_text()) for path in directory.glob("*.symbols.json")]
    return {f"{graph['module']['name']} {line}" for graph in graphs for line in declarations(graph)}


class PublicAPITest(ProgramTest):
    def test_no_declaration_has_disappeared_or_changed(self) -> None:
        current, listed = extract(public_modules(), PROGRAMS, self.directory), set(LIST.read_text().splitlines())
        if os.environ.get("HOLDFAST_RECORD"):
            listed |= current
            LIST.write_text("".join(f"{line}\n" for line in sorted(listed)))
        self.assertEqual(sorted(listed - current), [], "Programs may use these. Keep them, if need be as deprecated.")
        self.assertEqual(sorted(current - listed), [], "These are new. Add them to the list with HOLDFAST_RECORD=1.")
