"""Compares the public Swift declarations, from the modules' symbol graphs, with the committed list.

With HOLDFAST_RECORD=1, the test adds new declarations to the list. It never removes one.
"""

import json
import os
import pathlib
import sys
from collections.abc import Iterator
from typing import Any

from harness import PROGRAMS, ROOT, ProgramTest

sys.path.append(str(ROOT / "Tools"))
import symbol_graphs

LIST = ROOT / "Tests/Compatibility/public-api.txt"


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
    for module in modules:
        symbol_graphs.extract(module, build, directory)
    graphs = [json.loads(path.read_text()) for path in directory.glob("*.symbols.json")]
    return {f"{graph['module']['name']} {line}" for graph in graphs for line in declarations(graph)}


class PublicAPITest(ProgramTest):
    def test_no_declaration_has_disappeared_or_changed(self) -> None:
        modules = sorted({*symbol_graphs.products(), *symbol_graphs.exported_modules()})
        current, listed = extract(modules, PROGRAMS, self.directory), set(LIST.read_text().splitlines())
        if os.environ.get("HOLDFAST_RECORD"):
            listed |= current
            LIST.write_text("".join(f"{line}\n" for line in sorted(listed)))
        self.assertEqual(sorted(listed - current), [], "Programs may use these. Keep them, if need be as deprecated.")
        self.assertEqual(sorted(current - listed), [], "These are new. Add them to the list with HOLDFAST_RECORD=1.")
