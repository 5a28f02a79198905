"""The manual's table of subcommands, and the copy of the manual in the Debian package."""

import json
import pathlib
import re
import subprocess
import tempfile
import unittest
from collections.abc import Iterator
from typing import Any

from harness import ROOT, tool

# The files outside the manual that Tools/package installs, and to which the manual links.
PACKAGED = {
    "/usr/include/holdfast.h",
    "/usr/share/holdfast/alerts.yml",
    "/usr/share/holdfast/create-credentials",
    "/usr/share/holdfast/grafana-dashboard.json",
    "changelog.gz",
}


def subcommands(command: dict[str, Any]) -> Iterator[str]:
    """The names of all subcommands that can be run, such as "region fail", including those that --help hides."""
    for child in command.get("subcommands", []):
        name = child["commandName"]
        yield from [f"{name} {rest}" for rest in subcommands(child)] or [name]


def links(page: pathlib.Path) -> set[str]:
    """The files to which a page links, without web addresses."""
    return {target for target in re.findall(r"\]\(([^)#\s]+)[^)\s]*\)", page.read_text()) if "://" not in target}


class ManualTest(unittest.TestCase):
    def test_the_table_lists_each_subcommand_of_the_help_once(self) -> None:
        page = (ROOT / "Documentation/Tool.md").read_text()
        section = page.split("\n## Subcommands\n")[1].split("\n## ")[0]
        first_cells = " ".join(re.findall(r"^\|([^|]*)\|", section, re.MULTILINE))
        described = json.loads(tool("--experimental-dump-help").stdout)["command"]
        self.assertCountEqual(re.findall(r"`([^`]+)`", first_cells), subcommands(described))

    def test_the_packaged_manual_links_only_to_packaged_files_and_names_the_others(self) -> None:
        directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())) / "doc"
        subprocess.run([ROOT / "Packaging/install-manual", directory], check=True)
        installed = PACKAGED | {file.name for file in directory.iterdir()}
        packaged_names = {pathlib.Path(path).name for path in PACKAGED} | {"CHANGELOG.md"}
        for page in (ROOT / "Documentation").glob("*.md"):
            copy = directory / page.name
            self.assertEqual(links(copy) - installed, set(), page.name)
            for target in links(page):
                if target.startswith("../") and pathlib.Path(target).name not in packaged_names:
                    self.assertIn("`" + target.removeprefix("../"), copy.read_text(), page.name)
