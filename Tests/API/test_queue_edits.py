"""Commands that edit or move queues, when they meet other changes, batches in flight and full disks."""

import base64
import json
import pathlib
import random
import resource
import shlex
import shutil
import subprocess
from typing import Any

from harness import DEPLOYMENT, PROGRAMS, Node, ProgramTest, probe, tool, until, writes

EU = ("--region", "eu")


def must(*words: object, stdin: str = "") -> Any:
    outcome = tool(*words, "--format", "json", stdin=stdin)
    assert outcome.returncode == 0, outcome.stderr
    return json.loads(outcome.stdout)


def refusal(*words: object) -> Any:
    outcome = tool(*words, *["--format", "json"] * ("--format" not in words))
    assert outcome.returncode != 0, outcome.stdout
    return json.loads(outcome.stderr)["error"]


def planned(*words: object) -> list[str]:
    """The arguments of the command that a plan prints."""
    return shlex.split(must(*words)["plan"]["next"])[1:]


def queued(store: object, region: str = "eu", field: str = "sequence") -> list[Any]:
    return [entry[field] for entry in must("records", store, "--region", region, "--values", "utf8")]


def append(store: object, lines: str, regions: str = "eu") -> None:
    outcome = tool("append", store, *[f"--region={region}" for region in regions.split()], stdin=lines)
    assert outcome.returncode == 0, outcome.stderr


class EditTest(ProgramTest):
    def store(self, name: str, lines: str = "") -> pathlib.Path:
        must("init", self.directory / name, "--local", "us", "--regions", "us,eu,ap")
        if lines:
            append(self.directory / name, lines)
        return self.directory / name


class MoveTest(EditTest):
    def interrupt_move(self, source: pathlib.Path, target: object) -> None:
        """Leaves what a kill between the append and the removal leaves, by moving the entries of a copy."""
        must("move", shutil.copytree(source, self.directory / "copy"), *EU, "--to-store", target, "--yes")

    def test_a_repeated_move_does_not_take_other_writes_for_its_own(self) -> None:
        old, new = self.store("old", writes(range(1, 4), value="old")), self.store("new", writes(range(1, 4)))
        move = ["move", old, *EU, "--to-store", new, "--yes"]
        self.assertEqual(refusal(*move)["code"], "identityConflict")
        must("ack", new, *EU, "--through", 3)
        self.assertEqual(refusal(*move)["code"], "acceptedBefore")
        self.assertEqual(queued(old), [1, 2, 3])

    def test_a_repeated_move_recognises_its_delivered_writes_on_replicas(self) -> None:
        source, node = self.store("source", writes([1, 2, 3])), self.replica()
        node.post("/configure", DEPLOYMENT)
        self.interrupt_move(source, node.url)
        node.post("/acknowledge?region=eu&through=2")
        self.assertEqual(must("move", source, *EU, "--to-store", node.url, "--yes")["duplicates"], 3)
        self.assertEqual((queued(source), queued(node.url)), ([], [3]))

    def test_an_interrupted_move_keeps_the_last_copy_of_each_write(self) -> None:
        source, target = self.store("source", writes([1, 2, 3])), self.store("target")
        self.interrupt_move(source, target)
        self.assertIn("opposite direction", refusal("move", target, *EU, "--to-store", source, "--yes")["message"])
        must("drop", target, *EU, "--position", 2, "--yes")
        error = refusal("move", source, *EU, "--to-store", target, "--yes")
        self.assertEqual((error["code"], error["entries"], queued(source)), ("acceptedBefore", 1, [1, 2, 3]))

    def test_an_old_value_does_not_follow_a_newer_one(self) -> None:
        newer = writes([3], "k1", "new")
        foreign = newer.replace('"us"', '"ap"')
        for number, (line, regions) in enumerate([(newer, "ap"), (foreign, "ap"), (foreign, "eu ap")]):
            with self.subTest(line=line, regions=regions):
                store = self.store(f"s{number}", writes([1, 2], value="old"))
                append(store, line, regions)
                move = ["move", store, *EU, "--to-region", "ap", "--yes"]
                self.assertEqual(refusal(*move)["code"], "replaced")
                self.assertEqual(must(*move, "--drop-replaced")["dropped"], 1)
                self.assertEqual((queued(store), queued(store, "ap")), ([], [3, 2]))

    def test_delivered_writes_that_cannot_be_compared_stop_a_move(self) -> None:
        store = self.store("store", writes([1]))
        move = ["move", store, *EU, "--to-region", "ap", "--yes"]
        self.assertNotIn("orderWarning", must(*move))
        append(store, writes([2], "k"))
        append(store, writes([3], "k"), "ap")
        must("ack", store, "--region", "ap", "--through", 2)
        self.assertEqual((refusal(*move)["code"], queued(store)), ("orderUnknown", [2]))

    def test_a_move_passes_through_a_small_limit(self) -> None:
        source, receiver = self.store("source", writes(range(1, 41))), self.receiver()
        node = self.local("--region", f"eu={receiver.url}")
        node.post("/configure", DEPLOYMENT | {"entriesMax": 7})
        node.post("/pause?region=eu")
        move = planned("move", source, *EU, "--to-store", node.url)
        append(source, writes([41]))
        error = refusal(*move, "--wait", "0s")
        self.assertEqual((error["code"], error["moved"]), ("full", 7))
        node.post("/resume?region=eu")
        self.assertEqual(tool(*move, "--wait", "1min").returncode, 0)
        until(lambda: node.queue("eu")["entries"] == 0)
        self.assertEqual(
            ([key for key, _ in receiver.received], queued(source)), ([f"k{n}" for n in range(1, 41)], [41])
        )


class RetryTest(EditTest):
    def test_a_retry_queues_as_many_letters_as_fit(self) -> None:
        store = self.store("store", writes(range(1, 10)))
        must("park", store, *EU, "--all", "--yes")
        self.assertEqual({letter["cause"] for letter in must("dlq", "list", store)}, {"operator"})
        must("region", "limits", store, *EU, "--entries", 5)
        self.assertEqual(refusal("dlq", "retry", store, *EU, "--all")["code"], "full")
        self.assertEqual(queued(store), [1, 2, 3, 4, 5])

    def test_a_letter_that_was_parked_again_does_not_overtake_a_newer_one(self) -> None:
        store = self.store("store", writes([1, 2], "k"))
        must("region", "replay", store, *EU, "--exhausted", "park")
        must("park", store, *EU, "--all", "--yes")
        must("dlq", "retry", store, *EU, "--position", 1)
        must("park", store, *EU, "--all", "--yes")
        self.assertEqual(refusal("dlq", "retry", store, *EU, "--all")["positions"], [3])

    def test_the_route_refuses_a_letter_that_a_delivered_write_may_have_replaced(self) -> None:
        self.store("local", writes([1, 2], "k") + writes([3, 4]))
        node = self.local()
        node.post("/remove?region=eu&position=1&position=4&park=true")
        node.post("/acknowledge?region=eu&through=2")
        self.assertEqual(node.ask("POST", "/dlq/retry?region=eu&position=1").json["error"]["code"], "orderUnknown")
        self.assertNotIn("orderWarning", node.post("/dlq/retry?region=eu&position=4").json)


class PlanTest(EditTest):
    def test_a_plan_is_refused_after_a_change_that_affects_it(self) -> None:
        template = self.store("template", writes(range(1, 6)))
        must("park", template, *EU, "--position", 5, "--yes")
        for number, (command, change) in enumerate(
            [
                ("dlq drop S --region eu --all", "park S --region eu --position 1 --yes"),
                ("drop S --region ap --all", "append S --region ap"),
                ("park S --region eu --all", "ack S --region eu --through 1"),
                ("move S --region eu --to-region ap", "ack S --region eu --through 1"),
                ("region remove S --region eu", "append S --region eu"),
                ("region limits S --region eu --entries 3 --overflow dropOldest", "append S --region eu"),
            ]
        ):
            with self.subTest(command):
                store = str(shutil.copytree(template, self.directory / f"s{number}"))
                words = command.replace("S", store).split()
                stale = planned(*words)
                self.assertEqual(tool(*change.replace("S", store).split(), stdin=writes([6])).returncode, 0)
                before = must("digest", store)
                self.assertEqual(refusal(*stale)["code"], "planChanged")
                self.assertEqual(must("digest", store), before)
                self.assertEqual(tool(*planned(*words)).returncode, 0)
                self.assertNotEqual(must("digest", store), before)


class RemovalTest(EditTest):
    def test_a_removal_names_the_entries_that_may_have_been_sent(self) -> None:
        node = self.local()
        node.post("/configure", DEPLOYMENT)
        node.post("/append?region=eu", writes(range(1, 10)))
        node.get("/batches?region=eu&max=3")
        node.post("/pause?region=eu")
        self.assertEqual(must("drop", node.directory, *EU, "--from", 3, "--to", 5, "--yes")["mayArriveThrough"], 3)
        self.assertIn("warning", node.post("/remove?region=eu&position=2").json)
        self.assertNotIn("warning", must("drop", node.url, *EU, "--position", 6, "--yes"))
        node.stop()
        self.assertIn("warning", must("drop", node.directory, *EU, "--position", 1, "--yes"))

    def test_a_reader_sees_each_position_once_while_blocks_are_split(self) -> None:
        dice = random.Random(1)
        lines = [writes([n], f"k{n % 4}", dice.randbytes(4000).hex()) for n in range(1, 2401)]
        template = self.store("template", "".join(lines))
        for number, words in enumerate([["records"], ["records", "--reverse"], ["dump", "--entries-only"]]):
            store = shutil.copytree(template, self.directory / f"s{number}")
            command = [PROGRAMS / "holdfast", words[0], store, *words[1:], "--values", "utf8"]
            with self.subTest(words), subprocess.Popen(command, stdout=subprocess.PIPE) as reader:
                # The full pipe stops the reader after its first transaction.
                first = reader.stdout.readline()
                must("drop", store, *EU, "--key", "k2", "--yes")
                positions = [json.loads(line)["position"] for line in [first, *reader.stdout]]
                self.assertEqual(reader.wait(), 0)
                self.assertTrue(positions == sorted(set(positions), reverse="--reverse" in words))
                self.assertEqual(sum(position % 4 != 2 for position in positions), 1800)
                self.assertLess(len(positions), 2400)


class SmallDiskTest(ProgramTest):
    def test_a_drop_frees_space_on_a_full_disk(self) -> None:
        node = self.local(wrapper=self.small_disk("local"))
        node.post("/configure", DEPLOYMENT)
        dice, kept = random.Random(2), 0
        while True:
            batch = [
                {"key": "import", "valueBase64": base64.b64encode(dice.randbytes(4000)).decode()} for _ in range(50)
            ]
            batch[::10] = [{"key": "user", "value": "v"}] * 5
            if node.ask("POST", "/append?region=eu", batch).status == 507:
                break
            kept += 5
        must("drop", node.url, *EU, "--key", "import", "--yes")
        self.assertEqual(queued(node.url, field="key"), ["user"] * kept)
        node.post("/append?region=eu", batch)

    def test_parking_more_than_the_disk_holds_is_refused_before_a_replica_fails(self) -> None:
        nodes: list[Node] = [self.replica(), self.replica(name="r2", wrapper=self.small_disk("r2"))]
        nodes[0].post("/configure", DEPLOYMENT)
        until(lambda: 'disk_reserve_ratio{member="r2"}' in nodes[0].get("/metrics").text)
        for _ in range(12):
            nodes[0].post("/append?region=eu", [{"key": f"k{n % 3}", "value": "text " * 4000} for n in range(300)])
        # The remaining entries would not fit uncompressed either.
        self.assertEqual(must("drop", nodes[0].url, *EU, "--key", "k1", "--yes")["dropped"], 1200)
        error = refusal("park", nodes[0].url, *EU, "--all", "--yes")
        self.assertEqual(error["code"], "full")
        self.assertIn("replica 'r2'", error["message"])
        self.assertEqual(must("dlq", "retry", nodes[1].url, *EU, "--all", "--force")["retried"], error["removed"])
        self.assertEqual([node.queue("eu")["entries"] for node in nodes], [2400] * 2)
        until(lambda: nodes[1].ask("POST", "/append?region=eu", writes([1])).status == 200)

    def test_a_replica_that_cannot_store_committed_dead_letters_waits_for_space(self) -> None:
        first = self.replica()
        first.post("/configure", DEPLOYMENT)
        for _ in range(12):
            first.post("/append?region=eu", [{"key": "k", "value": "text " * 4000}] * 300)
        must("park", first.url, *EU, "--all", "--yes")
        late = self.replica(name="r2", maintenance=10, wrapper=self.small_disk("r2"))
        until(lambda: "cannot be synced" in late.log)
        # Each failed commit writes until the disk is full, so this waits for some dozens of them.
        statistics = pathlib.Path(f"/proc/{late.process.pid}/io")
        until(lambda: late.process.poll() is not None or int(statistics.read_text().split()[3]) > 1 << 30)
        self.assertIsNone(late.process.poll(), late.log)
        grow = ["mount", "--options-mode", "ignore", "-o", "remount,size=256m", late.directory]
        subprocess.run(
            ["nsenter", "-t", str(late.process.pid), "-U", "-m", "--preserve-credentials", *grow], check=True
        )
        until(lambda: late.process.poll() is not None or probe(late.port, "/state") == 200)
        self.assertIsNone(late.process.poll(), late.log)
        self.assertEqual(late.queue("eu")["dead"], 3600)


class WriteAheadTest(ProgramTest):
    def test_an_operator_can_undo_the_start_of_the_log(self) -> None:
        for start in self.local, self.replica:
            receiver = self.receiver()
            receiver.status = 503
            node = start("--region", f"eu={receiver.url}")
            node.post("/configure", DEPLOYMENT)
            node.post("/link", "wal-start {}")
            self.assertIn("holdfast replication stop", node.ask("POST", "/append?region=eu", writes([1])).text)
            backup, restored = f"{node.directory}-backup", f"{node.directory}-restored"
            must("backup", node.url, "--to", backup)
            must("restore", backup, "--to", restored, "--epoch", 1, "--yes")
            must("replication", "stop", restored, "--yes")
            self.assertEqual([row["region"] for row in must("queues", restored) if row["needsResync"]], ["ap", "eu"])
            must("restore", backup, "--to", outdated := f"{restored}-late", "--epoch", 2, "--yes")
            must("replication", "stop", outdated, "--yes")
            self.assertEqual([row["needsResync"] for row in must("queues", outdated)], [True] * 3)
            self.assertEqual(tool(*planned("replication", "stop", node.url)).returncode, 0)
            node.post("/append?region=eu", writes([1]))
            receiver.status = 200
            until(lambda receiver=receiver: receiver.received)
            node.stop()
            must("check", node.directory, "--level", "full")

    def stop_log_and_crash(self, journal: str, appended: list[int]) -> pathlib.Path:
        node = self.local(wrapper=["env", f"HOLDFAST_JOURNAL={journal}"])
        node.post("/configure", DEPLOYMENT)
        # These set the store's other feature bits, so that the stop is their last change.
        node.post("/append?region=eu", writes([1, 2]))
        must("ack", node.url, *EU, "--through", 2)
        node.post("/link", "wal-start {}")
        must("replication", "stop", node.url, "--yes")
        for number in appended:
            node.post("/append?region=eu", writes([number]))
        node.stop()
        return node.directory

    def recover_and_append(self, store: pathlib.Path) -> list[str]:
        """Returns the keys that the region receives."""
        tool("recover", store, "--to", self.directory / "recovered")
        receiver = self.receiver()
        recovered = self.local("--region", f"eu={receiver.url}", name="recovered")
        recovered.post("/append?region=eu", writes([4]))
        until(lambda: recovered.queue("eu")["entries"] == 0)
        return [key for key, _ in receiver.received]

    def test_a_recovery_keeps_a_stop_of_the_log_that_is_only_in_the_journal(self) -> None:
        self.assertEqual(self.recover_and_append(self.stop_log_and_crash("0:1048576", [])), ["k4"])

    def test_a_recovery_from_older_pages_keeps_the_writes_since_the_stop_of_the_log(self) -> None:
        store = self.stop_log_and_crash("1000:1048576", [3])
        with (store / "data.mdb").open("r+b") as file:
            file.write(bytes(2 * resource.getpagesize()))
        self.assertEqual(self.recover_and_append(store)[-2:], ["k3", "k4"])
