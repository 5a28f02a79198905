"""Everything that states the version agrees with the programs."""

import re
import unittest

from harness import ROOT, node_command, tool

PLACES = {
    "Tools/python/src/holdfast/__init__.py": r'__version__ = "(.*)"',
    "Packaging/kubernetes/node.yaml": r"image: \S+:(.*)",
    "Packaging/kubernetes/replicas.yaml": r"image: \S+:(.*)",
    "README.md": r"Version (\S+), on-disk format",
    "CHANGELOG.md": r"## (\d.*)",
}


class VersionTest(unittest.TestCase):
    def test_all_places_agree(self) -> None:
        found = {path: re.findall(pattern, (ROOT / path).read_text())[0] for path, pattern in PLACES.items()}
        found["holdfast-node"] = node_command("--version").stdout.strip()
        self.assertEqual(found, dict.fromkeys(found, tool("--version").stdout.strip()))
