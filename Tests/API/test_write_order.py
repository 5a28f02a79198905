"""No command deletes or reorders a write on a guess, and no command loses a fact that a later one needs."""

import json
import pathlib
import re
import shlex
import shutil
import subprocess

from harness import DEPLOYMENT, PROGRAMS, tool, until, writes
from test_queue_edits import EU, EditTest, append, must, planned, queued, refusal


def puts(*pairs: str, origin: str = "") -> str:
    """A write for each `key=value`, numbered by the store unless there is an origin."""
    rows = [dict(zip(("key", "value"), pair.split("="), strict=True)) for pair in pairs]
    for sequence, row in enumerate(rows if origin else [], 1):
        row |= {"origin": origin, "incarnation": 1, "sequence": sequence}
    return "\n".join(map(json.dumps, rows))


def values(store: object, region: str = "eu") -> str:
    return " ".join(queued(store, region, "value"))


def unfinished(*words: object) -> tuple[dict[str, int], str]:
    """The result and the error code of a command that does only a part of its work."""
    outcome = tool(*words, "--format", "json")
    assert outcome.returncode == 1, outcome
    return json.loads(outcome.stdout), json.loads(outcome.stderr)["error"]["code"]


def roll_back(store: pathlib.Path, copy: pathlib.Path) -> None:
    shutil.rmtree(store)
    shutil.copytree(copy, store)


class OrderTest(EditTest):
    def test_a_move_leaves_the_undecided_writes_and_takes_the_others(self) -> None:
        source, target = self.store("source", puts("a=1", "k=2", "b=3", "k=4", "c=5")), self.store("t", puts("k=0"))
        move = ["move", source, *EU, "--to-store", target]
        self.assertEqual(refusal(*move)["code"], "orderUnknown")
        result, code = unfinished(*planned(*move, "--drop-replaced"))
        self.assertEqual((result["moved"], result["dropped"], result["undecided"], code), (3, 0, 2, "orderUnknown"))
        self.assertEqual((values(source), values(target)), ("2 4", "0 1 3 5"))
        self.assertEqual(refusal("get", source, *EU, "--position", 3)["fate"], "moved")
        for command in ["compact", "recover"]:
            must(command, source, "--to", self.directory / command)
            must("check", self.directory / command, "--level", "deep")
        must(*move, "--force", "--yes")
        self.assertEqual((values(source), values(target)), ("", "0 1 3 5 2 4"))
        must("check", source, "--level", "deep")

    def test_a_move_leaves_the_writes_behind_a_dead_letter_of_their_key(self) -> None:
        store = self.store("store", puts("k=first", "k=old", "k=new", "x=1"))
        must("park", store, *EU, "--position", 2, "--yes")
        self.assertEqual(unfinished("move", store, *EU, "--to-region", "ap", "--yes")[1], "partOfKey")
        self.assertEqual((values(store), values(store, "ap")), ("new", "first 1"))

    def test_a_retried_write_keeps_its_age_through_a_restore(self) -> None:
        store = self.store("store", puts("k=old", origin="us"))
        append(store, puts("k=middle", origin="eu"))
        append(store, puts("k=new"))
        must("region", "replay", store, *EU, "--exhausted", "park")
        must("park", store, *EU, "--all", "--yes")
        must("dlq", "retry", store, *EU, "--position", 2)
        must("backup", store, "--to", backup := self.directory / "backup")
        must("restore", backup, "--to", store := self.directory / "restored", "--yes")
        # The restore has shifted the positions.
        newest = must("dlq", "list", store, *EU)[-1]["position"]
        must("dlq", "retry", store, *EU, "--position", newest, "--force")
        self.assertEqual(must("dlq", "retry", store, *EU, "--all", "--drop-replaced")["dropped"], 1)
        self.assertEqual(values(store), "middle new")

    def test_an_appended_export_is_not_taken_for_a_new_write(self) -> None:
        node = self.replica()
        node.post("/configure", DEPLOYMENT)
        other = self.store("other", puts("a=old", "b=old"))
        first, second = tool("drain", other, *EU).stdout.splitlines()
        node.post("/append?region=eu", puts("a=new", "b=new", "c=new"))
        must("park", node.url, *EU, "--all", "--yes")
        append(node.url, first)
        node.post("/append?region=eu", second)
        result = node.post("/dlq/retry?region=eu&all=true&dropReplaced=true").json
        self.assertEqual((result["retried"], result["dropped"], result["undecided"]), (1, 0, 2))

    def test_append_as_new_checks_the_whole_file_first(self) -> None:
        store, file = self.store("store", writes([1, 2, 3])), self.directory / "drained"
        file.write_text(tool("drain", store, *EU).stdout)
        append(store, writes([4], "k3"))
        command = ["append", store, file, *EU, "--as-new", "--batch", 1]
        error = refusal(*command)
        self.assertEqual((error["code"], error["line"], queued(store)), ("replaced", 3, [4]))
        must(*command, "--force")
        self.assertEqual(queued(store, field="key"), ["k3", "k1", "k2", "k3"])

    def test_under_park_key_a_move_lets_no_write_overtake_a_dead_letter(self) -> None:
        store = self.store("store", puts("k=open", "k=deposit", "a=other"))
        must("region", "replay", store, *EU, "--attempts-max", 1, "--exhausted", "parkKey")
        must("park", store, *EU, "--position", 1, "--yes")
        result, code = unfinished("move", store, *EU, "--to-region", "ap", "--force", "--yes")
        self.assertEqual((result["heldBack"], code), (1, "partOfKey"))
        self.assertEqual((values(store), values(store, "ap")), ("deposit", "other"))

    def test_under_park_key_the_advice_of_a_refused_retry_keeps_the_order(self) -> None:
        store = self.store("store", puts("k=open", "a=other", "k=close"))
        must("region", "replay", store, *EU, "--attempts-max", 1, "--exhausted", "parkKey")
        must("park", store, *EU, "--position", 1, "--yes")
        must(*shlex.split(refusal("dlq", "retry", store, *EU, "--all")["next"])[1:])
        must("dlq", "retry", store, *EU, "--all")
        self.assertEqual(values(store), "other open close")

    def test_a_moved_write_is_older_than_a_later_new_one(self) -> None:
        store = self.store("store", puts("k=old"))
        must("move", self.store("other", puts("j=old")), *EU, "--to-store", store, "--yes")
        must("move", store, *EU, "--to-region", "ap", "--yes")
        must("park", store, "--region", "ap", "--all", "--yes")
        append(store, puts("k=new", "j=new"), "ap")
        self.assertEqual(must("dlq", "retry", store, "--region", "ap", "--all", "--drop-replaced")["dropped"], 2)
        self.assertEqual(values(store, "ap"), "new new")

    def test_a_write_that_was_accepted_elsewhere_first_replaces_no_other(self) -> None:
        forwarded = json.loads(tool("drain", self.store("edge", puts("forwarded=old")), *EU).stdout)
        dated = {"key": "dated", "value": "old", "timestampMs": 1000}
        for start in self.local, self.replica:
            node = start()
            node.post("/configure", DEPLOYMENT)
            node.post("/append?region=eu", puts("forwarded=new", "dated=new"))
            for late in forwarded, dated:
                node.post("/append?region=ap", late)
            result, code = unfinished("move", node.url, *EU, "--to-region", "ap", "--drop-replaced", "--yes")
            self.assertEqual((result["undecided"], code, values(node.url)), (2, "orderUnknown", "new new"))
            node.stop()

    def test_forwarded_writes_can_be_moved_and_retried_in_their_order(self) -> None:
        hub, target = self.store("hub", puts("k=1")), self.store("target")
        must("append", hub, *EU, "--force", stdin=tool("drain", self.store("edge", puts("k=2", "k=3")), *EU).stdout)
        for through in 2, 3:
            must("move", hub, *EU, "--to-store", target, "--through", through, "--yes")
        must("park", target, *EU, "--all", "--yes")
        must("dlq", "retry", target, *EU, "--all")
        self.assertEqual(values(target), "1 2 3")

    def test_append_as_new_does_not_compare_the_positions_of_two_queues(self) -> None:
        store, target = self.store("store", puts("k=old")), self.store("target")
        append(store, puts("k=new"), "ap")
        must("move", store, *EU, "--to-region", "us", "--yes")
        new, old = [tool("drain", store, "--region", region).stdout for region in ("ap", "us")]
        outcomes = [tool("append", target, *EU, "--as-new", stdin=lines).returncode for lines in (new, old)]
        self.assertEqual((outcomes, values(target)), ([0, 1], "new"))

    def test_append_as_new_is_refused_after_dropped_writes_that_may_have_been_in_flight(self) -> None:
        store, exported = self.store("store", puts("k=new")), tool("drain", self.store("other", puts("k=old")), *EU)
        must("drop", store, *EU, "--all", "--yes")
        self.assertEqual(
            (tool("append", store, *EU, "--as-new", stdin=exported.stdout).returncode, values(store)), (1, "")
        )

    def test_a_second_export_of_an_old_write_does_not_make_it_newer(self) -> None:
        store = self.store("store", puts("k=old", "k=new"))
        must("append", store, *EU, "--as-new", stdin=tool("drain", store, *EU).stdout)
        must("park", store, *EU, "--position", 3, "--yes")
        outcome = tool("append", store, *EU, "--as-new", stdin=tool("dlq", "export", store, *EU).stdout)
        self.assertEqual((outcome.returncode, values(store)), (1, "new"))

    def test_a_retry_does_not_order_a_write_by_the_position_that_as_new_gave_it(self) -> None:
        store, exported = self.store("store", puts("k=new")), tool("drain", self.store("other", puts("k=old")), *EU)
        must("append", store, *EU, "--as-new", "--force", stdin=exported.stdout)
        must("park", store, *EU, "--position", 2, "--yes")
        self.assertEqual(refusal("dlq", "retry", store, *EU, "--all")["code"], "orderUnknown")

    def test_a_retry_is_refused_because_a_restore_may_have_hidden_writes(self) -> None:
        store = self.store("store", puts("k=old"))
        must("park", store, *EU, "--all", "--yes")
        must("restore", store, "--to", restored := self.directory / "restored", "--yes")
        self.assertNotIn("orderWarning", must("dlq", "retry", store, *EU, "--all"))
        self.assertEqual(refusal("dlq", "retry", restored, *EU, "--all")["code"], "orderUnknown")


class ConcurrentWriteTest(EditTest):
    """Another writer appends between two parts of a command that queues old writes."""

    def started(self, *words: object) -> subprocess.Popen[str]:
        command = [PROGRAMS / "holdfast", *map(str, words), "--format=json"]
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        return self.enterContext(subprocess.Popen(command, env={"TMPDIR": self.directory}, text=True, **pipes))

    def test_an_append_of_an_export_stops_at_the_key_and_does_not_advise_force(self) -> None:
        node = self.local()
        node.post("/configure", DEPLOYMENT)
        lines = tool("drain", self.store("other", puts("a=1", "a=2", "k=old")), *EU).stdout.splitlines(keepends=True)
        # The source has queued them in one call, which the target would commit in one piece.
        lines = [json.dumps(json.loads(line) | {"continues": False}) + "\n" for line in lines]
        command = self.started("append", node.url, *EU, "--batch=1")
        command.stdin.write(lines[0])
        command.stdin.flush()
        until(lambda: node.queue("eu")["entries"] == 1)
        node.post("/append?region=eu", puts("k=new"))
        error = json.loads(command.communicate("".join(lines[1:]))[1])["error"]
        self.assertEqual((error["code"], error.get("next"), values(node.url)), ("orderUnknown", None, "1 new 2"))

    def test_a_move_keeps_the_writes_that_would_overwrite_it(self) -> None:
        node, source = self.replica(), self.store("source", puts("a=1", "b=2", "k=older"))
        node.post("/configure", DEPLOYMENT)
        node.post("/limits?region=eu", {"bytes": 8})
        command = self.started("move", source, *EU, "--to-store", node.url, "--yes", "--wait=60s")
        until(lambda: node.queue("eu")["entries"] == 2)
        node.post("/append?region=eu", puts("k=new"))
        node.post("/limits?region=eu", {"bytes": None})
        error = json.loads(command.communicate()[1])["error"]
        self.assertEqual((error["code"], values(node.url), values(source)), ("orderUnknown", "1 2 new", "older"))


class ProgressTest(EditTest):
    def resume_as_new(self, store: pathlib.Path, drained: str) -> int:
        """Pipes entries into a queue that has room for four, and returns the exit code of the advised command."""
        must("region", "limits", store, *EU, "--entries", 4)
        command = [PROGRAMS / "holdfast", "append", store, *EU, "--as-new", "--batch=2", "--format=json"]
        stopped = subprocess.run(
            command, input=drained, env={"TMPDIR": self.directory}, capture_output=True, text=True, check=False
        )
        advice = re.findall(r'holdfast (append [^"]*)', stopped.stderr)
        must("region", "limits", store, *EU, "--none")
        return tool(*shlex.split(advice[-1])).returncode

    def test_append_as_new_can_be_resumed_and_uses_one_origin(self) -> None:
        store = self.store("store", puts(*[f"k{n % 2}={n}" for n in range(8)], origin="us"))
        self.assertEqual(self.resume_as_new(store, tool("drain", store, *EU).stdout), 0)
        self.assertEqual((values(store), len(set(queued(store, field="origin")))), ("0 1 2 3 4 5 6 7", 1))

    def test_append_as_new_is_resumed_by_force_only_if_its_unread_input_passes_the_check(self) -> None:
        drained = tool("drain", self.store("source", puts(*[f"k={n}" for n in range(8)], "last=old")), *EU).stdout
        for key, expected in ("other", (0, "new 0 1 2 3 4 5 6 7 old")), ("last", (1, "new 0 1")):
            store = self.store(key, puts(f"{key}=new"))
            self.assertEqual((self.resume_as_new(store, drained), values(store)), expected)

    def test_a_queue_and_its_dead_letters_reach_a_region_that_takes_writes_meanwhile(self) -> None:
        store = self.store("store", puts("import=1", "k=2", "other import=3", "j=4"))
        must("park", store, *EU, "--position", 1, "--position", 3, "--yes")
        for key in "k", "import":
            append(store, puts(f"{key}=new"), "ap")
            move = ["move", store, *EU, "--to-region", "ap", "--yes"]
            self.assertEqual(refusal(*move)["code"], "replaced")
            must(*move, "--drop-replaced")
            tool("dlq", "retry", store, *EU, "--all")
        self.assertEqual((values(store), values(store, "ap")), ("", "new 4 new 3"))

    def test_a_move_that_stops_at_a_limit_can_be_repeated(self) -> None:
        for flag in ["--drop-replaced", "--as-new"]:
            with self.subTest(flag):
                # After the retry, the queue's order is not that of the writes' ages.
                store = self.store(flag[2:], puts(*[f"k={n}" for n in range(6)], "z=old"))
                must("park", store, *EU, "--position", 1, "--yes")
                must("dlq", "retry", store, *EU, "--all", "--force")
                append(store, puts("z=new" if flag == "--drop-replaced" else "y=new"), "ap")
                move = planned("move", store, *EU, "--to-region", "ap", flag)
                for limit in 3, 6:
                    must("region", "limits", store, "--region", "ap", "--entries", limit)
                    self.assertEqual(refusal(*move)["code"], "full")
                must("region", "limits", store, "--region", "ap", "--none")
                self.assertEqual([tool(*move).returncode for _ in range(2)], [0, 0])
                self.assertEqual(values(store, "ap").replace("old ", ""), "new 1 2 3 4 5 0")

    def test_a_retry_passes_over_a_key_that_does_not_fit(self) -> None:
        store = self.store("store", puts("big=1", "a=2", "big=3", "b=4", "big=5", "a=6", "big=7"))
        must("region", "replay", store, *EU, "--attempts-max", 1, "--exhausted", "parkKey")
        must("park", store, *EU, "--all", "--yes")
        # A queue that rejects writes would take all of them, because its excess drops nothing.
        must("region", "limits", store, *EU, "--entries", 3, "--overflow", "dropOldest")
        self.assertEqual(refusal("dlq", "retry", store, *EU, "--all")["code"], "full")
        self.assertEqual(values(store), "2 4 6")


class RollbackTest(EditTest):
    def test_new_identities_and_receipts_do_not_match_the_writes_of_another_history(self) -> None:
        edge, hub = self.store("edge", puts("a=1")), self.store("hub")
        copy = shutil.copytree(edge, self.directory / "copy")
        for value in "early", "late":
            append(edge, puts(f"k={value}"))
            must("move", edge, *EU, "--to-store", hub, "--as-new", "--force", "--yes")
            self.assertEqual(values(hub), f"1 {value}")
            tool("drain", hub, *EU).check_returncode()
            roll_back(edge, copy)

    def test_positions_from_before_and_after_a_rollback_are_not_compared(self) -> None:
        edge, hub, relay = self.store("edge"), self.store("hub"), self.store("relay")
        copy = shutil.copytree(edge, self.directory / "copy")
        append(edge, puts("j=other", "k=old"))
        twin = shutil.copytree(edge, self.directory / "twin")
        must("move", edge, *EU, "--to-store", hub, "--yes")
        must("move", twin, *EU, "--to-store", relay, "--yes")
        must("park", hub, *EU, "--all", "--yes")
        # The newer write gets a lower position than the older one had.
        roll_back(edge, copy)
        append(edge, puts("k=new"))
        twin = shutil.copytree(edge, self.directory / "later twin")
        with self.subTest("retry"):
            must("move", edge, *EU, "--to-store", hub, "--force", "--yes")
            self.assertEqual(refusal("dlq", "retry", hub, *EU, "--all")["code"], "orderUnknown")
            self.assertEqual(values(hub), "new")
        with self.subTest("move through a third store"):
            must("move", twin, *EU, "--to-store", target := self.store("target"), "--yes")
            self.assertEqual(refusal("move", relay, *EU, "--to-store", target, "--yes")["code"], "orderUnknown")
            self.assertEqual(values(target), "new")

    def test_assigned_numbers_are_not_used_again(self) -> None:
        store = self.store("store", puts("k=1"))
        copy = shutil.copytree(store, self.directory / "copy")
        append(store, puts("k=2"))
        lost = queued(store)[-1]
        roll_back(store, copy)
        append(store, puts("k=3"))
        self.assertGreater(queued(store)[-1], lost)

    def test_a_plan_does_not_match_other_writes_at_the_same_positions(self) -> None:
        store = self.store("store")
        copy = shutil.copytree(store, self.directory / "copy")
        commands = [
            "drop S --region eu --all",
            "dlq drop S --region eu --all",
            "move S --region eu --to-region ap",
            "region remove S --region eu",
            "region limits S --region eu --entries 1 --overflow dropOldest",
        ]

        def fill(value: str) -> None:
            roll_back(store, copy)
            append(store, writes([1, 2, 3], value=value))
            must("park", store, *EU, "--position", 1, "--yes")

        fill("a")
        plans = [planned(*command.replace("S", str(store)).split()) for command in commands]
        fill("b")
        self.assertEqual([refusal(*plan)["code"] for plan in plans], ["planChanged"] * len(commands))


class LastingFactsTest(EditTest):
    def test_a_late_acknowledgement_removes_no_unread_write(self) -> None:
        for start in self.local, self.replica:
            node = start()
            node.post("/configure", DEPLOYMENT)
            node.post("/append?region=eu", writes([1, 2]))
            node.get("/batches?region=eu")
            must("region", "remove", node.url, *EU, "--yes")
            must("region", "add", node.url, *EU)
            node.post("/append?region=eu", writes([3, 4, 5]))
            late = "/acknowledge?region=eu&through=2"
            self.assertEqual([node.post(late + more).json["remaining"] for more in ("", "&identity=us/1/2")], [3, 3])
            self.assertEqual(must("ack", node.url, *EU, "--through", 2)["remaining"], 3)
            self.assertEqual(queued(node.url, field="position"), [3, 4, 5])
            self.assertEqual(must("ack", node.url, *EU, "--through", 5)["remaining"], 0)
            node.stop()

    def test_a_move_marks_its_source_but_not_the_target_of_its_repetition(self) -> None:
        for start in self.local, self.replica:
            node = start()
            node.post("/configure", DEPLOYMENT)
            for number in 1, 2:
                node.post("/append?region=eu", writes([number]))
                self.assertTrue(must("move", node.url, *EU, "--to-region", "ap", "--yes")["sourceNeedsResync"])
                self.assertEqual([row["region"] for row in must("queues", node.url) if row["needsResync"]], ["eu"])
            node.stop()

    def test_a_move_that_drops_all_writes_marks_its_source(self) -> None:
        store = self.store("store", puts("k=old"))
        append(store, puts("k=new"), "ap")
        self.assertTrue(must("move", store, *EU, "--to-region", "ap", "--drop-replaced", "--yes")["sourceNeedsResync"])

    def test_the_resync_mark_follows_a_move_and_prevents_the_log(self) -> None:
        store, node = self.store("store"), self.replica()
        node.post("/configure", DEPLOYMENT)
        must("region", "limits", store, *EU, "--entries", 1, "--overflow", "dropOldest")
        for number in 1, 2:
            append(store, writes([number]))
        self.assertTrue(must("move", store, *EU, "--to-store", node.url, "--yes")["needsResync"])
        node.post("/acknowledge?region=eu&through=1")
        self.assertIn("clear-resync STORE --region eu", node.post("/link", "wal-start {}").text)
        node.post("/clear-resync?region=eu")
        self.assertRegex(node.post("/link", "wal-start {}").text, "^ok")

    def test_a_drop_warns_of_entries_that_a_consumer_or_a_waiting_move_has_read(self) -> None:
        node = self.local()
        node.post("/configure", DEPLOYMENT)
        node.post("/append?region=eu", writes(range(1, 10)))
        node.get("/batches?region=eu&from=2&max=1")
        self.assertIn("warning", node.post("/remove?region=eu&position=2").json)
        node.post("/limits?region=ap", {"entries": 2})
        command = [PROGRAMS / "holdfast", "move", node.url, *EU, "--to-region", "ap", "--wait", "1min", "--yes"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as move:
            until(lambda: node.queue("eu")["entries"] == 6)
            self.assertIn("warning", node.post("/remove?region=eu&position=9").json)
            node.post("/limits?region=ap", {"entries": None})
        self.assertEqual((move.returncode, queued(node.url, "ap")[:7]), (0, [1, 3, 4, 5, 6, 7, 8]))
