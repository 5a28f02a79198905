"""A copy of a store that may have moved on is a backup, and every dump loads."""

import json
import random
import subprocess

import xxhash
from harness import DEPLOYMENT, PROGRAMS, tool, writes
from test_queue_edits import EU, EditTest, append, must, queued


class CopyTest(EditTest):
    def is_writable(self, store: object) -> bool:
        return tool("append", store, *EU, stdin=writes([99])).returncode == 0

    def test_only_the_compacted_copy_of_a_closed_store_replaces_it(self) -> None:
        node = self.local()
        node.post("/configure", DEPLOYMENT)
        node.post("/append?region=eu", writes([1, 2]))
        self.assertIsNone(must("compact", node.directory, "--to", early := self.directory / "early")["takesPlaceOf"])
        node.post("/append?region=eu", writes([3]))
        node.stop()
        must("compact", node.directory, "--to", late := self.directory / "late")
        self.assertEqual((self.is_writable(early), self.is_writable(late), queued(late)), (False, True, [1, 2, 3, 99]))
        must("restore", early, "--to", restored := self.directory / "restored", "--yes")
        marked = [row["region"] for row in must("queues", restored) if row["needsResync"]]
        self.assertEqual((queued(restored), marked), ([1, 2], ["ap", "eu", "us"]))

    def test_a_copy_of_a_backup_is_a_backup(self) -> None:
        must("backup", self.store("store", writes([1])), "--to", backup := self.directory / "backup")
        for command in "recover", "compact":
            self.assertTrue(must(command, backup, "--to", copy := self.directory / command)["backedUpMs"])
            self.assertEqual((self.is_writable(copy), queued(copy)), (False, [1]))

    def test_a_load_creates_a_backup_and_gives_the_age_of_its_content(self) -> None:
        store = self.store("store", writes([1]))
        append(store, writes([2]))
        result = must("load", loaded := self.directory / "loaded", stdin=tool("dump", store).stdout)
        self.assertGreaterEqual(result["changedAtMs"], queued(store, field="enqueuedAtMs")[-1])
        self.assertIn(f"holdfast restore {loaded}", result["warning"])
        must("restore", loaded, "--to", restored := self.directory / "restored", "--yes")
        self.assertEqual((self.is_writable(loaded), self.is_writable(restored)), (False, True))
        self.assertEqual((queued(loaded), queued(restored)), ([1, 2], [1, 2, 99]))

    def test_a_failed_copy_names_its_cause_whatever_space_is_free(self) -> None:
        self.require_strace()
        store = self.store("store", writes([1], value=random.Random(1).randbytes(200_000).hex()))
        calls = "writev,pwritev"
        strace = ["strace", "-f", "-o", "/dev/null", "-e", f"trace={calls}", "-e"]
        nearly_full = [*self.small_disk("disk"), "sh", "-c", 'fallocate -l 32000K disk/filler && exec "$@"', "sh"]
        for wrapper, cause in [
            ([*strace, f"inject={calls}:retval=1:when=1"], ("full", "disk")),
            (["prlimit", "--fsize=100000"], ("full", "fileSize")),
            ([*nearly_full, *strace, f"inject={calls}:error=EIO:when=1"], ("ioFailed", None)),
        ]:
            with self.subTest(cause):
                command = [*wrapper, PROGRAMS / "holdfast", "backup", store, "--to", "disk/copy", "--format", "json"]
                outcome = subprocess.run(command, cwd=self.directory, capture_output=True, check=False)
                error = json.loads(outcome.stderr)["error"]
                self.assertEqual((error["code"], error.get("limit")), cause, error)


class DumpTest(EditTest):
    def test_a_reformatted_dump_with_several_lines_of_anchors_loads(self) -> None:
        store = self.store("store", "".join(writes([n], "ab"[n % 2]) for n in range(1, 4201)))
        must("drop", store, *EU, "--key", "a", "--yes")
        rows = [json.loads(line) for line in tool("dump", store).stdout.splitlines()]
        self.assertEqual((rows[0]["version"], sum("anchors" in row for row in rows)), (2, 2))
        must("load", loaded := self.directory / "loaded", stdin="\n".join(json.dumps(r, sort_keys=True) for r in rows))
        must("check", loaded, "--level", "deep")
        self.assertEqual(must("digest", loaded)["digest"], must("digest", store)["digest"])

    def test_a_header_that_lists_every_past_gap_loads(self) -> None:
        """Releases up to 1.1.0 print such a header."""
        store = self.store("store", writes([1]))
        header, *rows, trailer = map(json.loads, tool("dump", store).stdout.splitlines())
        header["regions"][0]["anchors"] += [{"before": n, "chain": "1" * 32} for n in range(2, 180_000)]
        lines, digest = [json.dumps(row, separators=(",", ":")) for row in [header, *rows]], bytes(16)
        for line in lines:
            digest = xxhash.xxh3_128_digest(digest + line.encode())
        dump = "\n".join([*lines, json.dumps(trailer | {"digest": digest.hex()})])
        self.assertEqual(must("load", self.directory / "loaded", stdin=dump)["entries"], 1)

    def test_a_large_object_that_is_not_part_of_a_dump_is_refused_in_little_memory(self) -> None:
        header = tool("dump", self.store("store")).stdout.splitlines(keepends=True)[0]
        command = ["prlimit", f"--data={160 << 20}", PROGRAMS / "holdfast", "load", self.directory / "loaded"]
        for name, text in [
            ("numbers", '{"dump":"holdfast","regions":[' + "0," * 40_000_000 + "0]}"),
            ("indented", '{\n  "rows": [\n' + '    {"a": 1},\n' * 5_000_000 + "    0\n  ]\n}"),
            ("after a header", header + '{"rows":[' + "0," * 4_000_000 + "0]}"),
        ]:
            with self.subTest(name):
                outcome = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
                self.assertEqual(outcome.returncode, 65, outcome.stderr[:200])
