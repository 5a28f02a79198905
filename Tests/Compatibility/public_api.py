"""Compares the public Swift declarations, from the modules' symbol graphs, with the committed list.

PublicAPITests runs this on its own build. With HOLDFAST_RECORD=1, it rewrites the list, whose diff then shows a
reviewer what the change means for programs.
"""

import argparse
import json
import os
import pathlib
import sys
import tempfile
from collections.abc import Iterator
from typing import Any

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "Tools"))
import symbol_graphs

LIST = pathlib.Path(__file__).with_name("public-api.txt")
# These modules are empty without their traits.
TRAIT_OF_MODULE = {"EtcdLog": "Etcd", "HoldfastGRDB": "GRDB"}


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


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("build", type=pathlib.Path, help="the directory with the programs, such as .build/debug")
    parser.add_argument("--trait", action="append", default=[], help="a trait that the build has enabled")
    options = parser.parse_args()

    disabled = {module for module, trait in TRAIT_OF_MODULE.items() if trait not in options.trait}
    modules = sorted({*symbol_graphs.products(), *symbol_graphs.exported_modules()} - disabled)
    with tempfile.TemporaryDirectory() as directory:
        current = extract(modules, options.build.resolve(), pathlib.Path(directory))
    listed = set(LIST.read_text().splitlines())
    expected = {line for line in listed if line.split()[0] not in disabled}
    if "ServiceLifecycleSupport" not in options.trait:
        expected = {line for line in expected if not line.endswith(": conforms to Service")}
    if os.environ.get("HOLDFAST_RECORD"):
        LIST.write_text("".join(f"{line}\n" for line in sorted(listed - expected | current)))
        return 0
    if missing := sorted(expected - current):
        heading = "These are gone. If the manual shows one, its calls must still compile:"
        print(heading, *missing, sep="\n", file=sys.stderr)
    if new := sorted(current - listed):
        print("These are new. Add them to the list with HOLDFAST_RECORD=1:", *new, sep="\n", file=sys.stderr)
    return 1 if missing or new else 0


if __name__ == "__main__":
    sys.exit(main())
