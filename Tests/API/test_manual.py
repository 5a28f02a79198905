"""The manual's reading lists, its tables for the tool, and the copy of the manual in the Debian package."""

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


def names_in_first_column(section: str) -> list[str]:
    """The names in backticks in the first column of a section's tables."""
    return re.findall(r"`([^`]+)`", " ".join(re.findall(r"^\|([^|]*)\|", section, re.MULTILINE)))


def passage(target: str, stop: str) -> str:
    """The page or section to which a link of the index leads. It ends before the heading `stop`, if that is given."""
    name, _, anchor = target.partition("#")
    text = (ROOT / "Documentation" / name).read_text()
    if stop:
        return text[: text.index(f"\n## {stop}\n")]
    if not anchor:
        return text
    sections = re.split(r"^## ", text, flags=re.MULTILINE)
    anchors = [re.sub(r"[^\w -]", "", section.partition("\n")[0]).lower().replace(" ", "-") for section in sections]
    return sections[anchors.index(anchor)]


def reading_lists() -> dict[str, int]:
    """The number of words in each reading list. Of the alternatives in an item with "or", the longest counts."""
    section = (ROOT / "Documentation/README.md").read_text().split("\n## Reading lists\n")[1].split("\n## ")[0]
    lengths = {}
    for reading_list in section.split("\n### ")[1:]:
        title, *items = (" ".join(item.split()) for item in re.split(r"\n\d+\. ", reading_list))
        lengths[title] = 0
        for item in items:
            parts = re.findall(r'\]\(([^)]+)\)(?:, stopping at "([^"]+)")?', item)
            words = [len(passage(target, stop).split()) for target, stop in parts]
            lengths[title] += max(words) if " or " in item else sum(words)
    return lengths


class ManualTest(unittest.TestCase):
    def test_each_reading_list_has_fewer_than_5000_words(self) -> None:
        lengths = reading_lists()
        self.assertEqual(len(lengths), 3)
        self.assertLess(max(lengths.values()), 5000, lengths)

    def test_the_table_lists_each_subcommand_of_the_help_once(self) -> None:
        page = (ROOT / "Documentation/Tool.md").read_text()
        section = page.split("\n## Subcommands\n")[1].split("\n## ")[0]
        described = json.loads(tool("--experimental-dump-help").stdout)["command"]
        self.assertCountEqual(names_in_first_column(section), subcommands(described))

    def test_the_tables_explain_each_member_of_the_report_of_recover_once(self) -> None:
        directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.assertEqual(tool("init", directory / "store", "--local", "us", "--regions", "us,eu").returncode, 0)
        report = json.loads(tool("recover", directory / "store", "--to", directory / "recovered").stdout)
        section = (ROOT / "Documentation/DamageAndRecovery.md").read_text().split("\n### The report in JSON\n")[1]
        members = [*report, *(report["regions"][0].keys() - {"region"})]
        self.assertCountEqual(names_in_first_column(section), members)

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
