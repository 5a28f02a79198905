"""The manual's tables for the tool, and the copy of the manual in the Debian package."""

import json
import os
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


def links(page: pathlib.Path) -> set[pathlib.Path]:
    """The files to which a page links, without web addresses."""
    targets = re.findall(r"\]\(([^)#\s]+)[^)\s]*\)", page.read_text())
    return {pathlib.Path(os.path.normpath(page.parent / target)) for target in targets if "://" not in target}


def names_in_first_column(section: str) -> list[str]:
    """The names in backticks in the first column of a section's tables."""
    return re.findall(r"`([^`]+)`", " ".join(re.findall(r"^\|([^|]*)\|", section, re.MULTILINE)))


class ManualTest(unittest.TestCase):
    def test_the_table_lists_each_subcommand_of_the_help_once(self) -> None:
        page = (ROOT / "Documentation/Tool.md").read_text()
        section = page.split("\n## Subcommands\n")[1].split("\n## ")[0]
        described = json.loads(tool("--experimental-dump-help").stdout)["command"]
        self.assertCountEqual(names_in_first_column(section), subcommands(described))

    def test_the_tables_explain_each_member_of_the_report_of_recover_once(self) -> None:
        directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.assertEqual(tool("init", directory / "store", "--local", "us", "--regions", "us,eu").returncode, 0)
        report = json.loads(tool("recover", directory / "store", "--to", directory / "recovered").stdout)
        section = (ROOT / "Documentation/Tool.md").read_text().split("\n### The report in JSON\n")[1]
        members = [*report, *(report["regions"][0].keys() - {"region"})]
        self.assertCountEqual(names_in_first_column(section), members)

    def test_the_packaged_manual_links_only_to_packaged_files_and_names_the_others(self) -> None:
        directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory())) / "doc"
        subprocess.run([ROOT / "Packaging/install-manual", directory], check=True)
        installed = {directory / path for path in PACKAGED} | set(directory.rglob("*.*"))
        packaged_names = {pathlib.Path(path).name for path in PACKAGED} | {"CHANGELOG.md"}
        manual = ROOT / "Documentation"
        for page in manual.rglob("*.md"):
            copy = directory / page.relative_to(manual)
            self.assertEqual(links(copy) - installed, set(), page.name)
            for target in links(page):
                if target.is_relative_to(manual):
                    self.assertIn(directory / target.relative_to(manual), links(copy), page.name)
                elif target.name not in packaged_names:
                    self.assertIn(f"`{target.relative_to(ROOT)}", copy.read_text(), page.name)
