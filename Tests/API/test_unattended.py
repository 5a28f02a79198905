"""What a supervisor sees of a node: its probes, its log, its metrics and its exit codes."""

import contextlib
import datetime
import http.client
import itertools
import json
import os
import re
import shutil
import signal
import subprocess

from endurance import usage
from harness import (
    DEPLOYMENT,
    PROGRAMS,
    ROOT,
    Node,
    ProgramTest,
    free_port,
    make_certificate,
    node_command,
    probe,
    tool,
    until,
    writes,
)
from prometheus_client.parser import text_string_to_metric_families


def probes(node: Node) -> list[int | None]:
    return [probe(node.port, path) for path in ["/live", "/ready", "/health"]]


def acl(path: str) -> str:
    return subprocess.check_output(["getfacl", "--omit-header", "--numeric", path], text=True)


class UnattendedTest(ProgramTest):
    def test_a_log_that_nobody_reads_stops_nothing(self) -> None:
        pipe, receiver = self.directory / "pipe", self.receiver()
        os.mkfifo(pipe)
        reader = self.enterContext(open(os.open(pipe, os.O_RDWR | os.O_NONBLOCK), "wb", buffering=0))
        while reader.write(bytes(4096)):
            pass
        node = self.local("--region", f"eu={receiver.url}", wrapper=["sh", "-c", 'exec "$@" 2>"$0"', pipe])
        node.post("/configure", DEPLOYMENT)
        node.post("/append?region=eu", writes([1]))
        until(lambda: receiver.received)
        self.assertEqual((probes(node), node.stop(signal.SIGTERM)), ([200] * 3, 0))
        node.start()
        reader.close()
        until(lambda: node.metrics()["holdfast_dropped_log_lines_total"] > 0)
        self.assertEqual((probes(node), node.stop(signal.SIGTERM)), ([200] * 3, 0))

    def test_a_json_log_has_one_object_per_line_up_to_the_last_error(self) -> None:
        node = self.local("--log-format", "json", "--deployment", "us,eu", name='a "name"\nof two lines')
        node.stop(signal.SIGTERM)
        (node.directory / "data.mdb").unlink()
        node.launch()
        node.process.wait(60)
        lines = [json.loads(line) for line in node.log.splitlines()]
        self.assertEqual({datetime.datetime.fromisoformat(line["time"]).tzinfo for line in lines}, {datetime.UTC})
        self.assertEqual((lines[-1]["level"], lines[-1]["holdfast.member"]), ("critical", "local"))
        self.assertIn('a "name"', lines[-1]["holdfast.error"])

    def test_requests_leave_no_memory_behind(self) -> None:
        node, sizes = self.local(), []
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", node.port, timeout=60)) as client:
            # Each request's timer holds memory for 300 ms, so the heap grows whenever the request rate reaches a new
            # peak. That can happen in several consecutive rounds, but only a leak grows it in all of them.
            for _ in range(30):
                for _ in range(1000):
                    client.request("GET", "/live")
                    client.getresponse().read()
                sizes.append(usage(node)["KiB"])
                if len(sizes) > 1 and sizes[-1] - sizes[-2] < 48:
                    return
        self.fail(f"The node's memory grew in every round: {sizes} KiB")

    def test_a_new_volume_counts_as_empty(self) -> None:
        self.enterContext(contextlib.chdir(self.directory))
        for name in "local", "new", "backup", "restored", "compacted", "recovered", "loaded":
            os.makedirs(f"{name}/lost+found")
        node = self.local()
        node.post("/configure", DEPLOYMENT)
        for command in [
            "init new --local us --regions us,eu",
            f"backup {node.url} --to backup",
            "restore backup --to restored --yes",
            "compact new --to compacted",
            "recover new --to recovered",
        ]:
            outcome = tool(*command.split())
            self.assertEqual(outcome.returncode, 0, outcome.stderr)
        self.assertEqual(tool("load", "loaded", stdin=tool("dump", "new").stdout).returncode, 0)

    def test_the_probes_follow_the_files_of_the_store(self) -> None:
        node = self.local("--deployment", "us,eu")
        moved = node.directory.rename(self.directory / "moved")
        self.assertEqual(probes(node), [200, 503, 503])
        moved.rename(node.directory)
        self.assertEqual(probes(node), [200, 200, 200])
        node.post("/append?region=eu", writes([1]))
        (node.directory / "LOCK").unlink()
        self.assertEqual(probes(node), [503, 503, 503])
        shutil.rmtree(node.directory)
        self.assertEqual(probes(node), [200, 503, 503])

    def test_a_replica_that_starts_without_etcd_answers_and_then_joins(self) -> None:
        node = self.replica()
        node.post("/configure", DEPLOYMENT)
        node.post("/append?region=eu", writes([1]))
        self.assertEqual(node.stop(signal.SIGTERM), 0)
        with self.etcd_outage():
            node.launch()
            until(lambda: probe(node.port, "/state?consistency=local") == 200)
            self.assertEqual((probes(node), node.metrics()["holdfast_log_reachable"]), ([200, 503, 200], 0))
        until(lambda: probe(node.port, "/ready") == 200)
        self.assertEqual([node.queue("eu")[name] for name in ("head", "next", "entries")], [1, 2, 1])
        # The replica still recognises the write from before the restart as a duplicate.
        self.assertEqual(node.post("/append?region=eu", writes([1, 2])).json[0]["accepted"], 1)
        self.assertEqual([line["key"] for line in node.get("/batches?region=eu").lines], ["k1", "k2"])

    def test_only_the_probe_port_needs_no_credentials_and_both_programs_read_the_same(self) -> None:
        pem, tokens = make_certificate(self.directory / "node.pem"), self.directory / "tokens"
        tokens.write_text("read 0123456789abcdef\n")
        api, port = f"127.0.0.1:{free_port()}", free_port()
        options = [f"--http-{name}={pem}" for name in ["authority", "certificate", "key", "clients"]]
        options += [f"--http-tokens={tokens}", f"--listen={api}", f"--probe-listen=127.0.0.1:{port}"]
        command = [PROGRAMS / "holdfast-node", self.directory / "store", "--deployment=us,eu", *options]
        self.addCleanup(self.enterContext(subprocess.Popen(command, stderr=subprocess.DEVNULL)).kill)
        until(lambda: probe(port, "/ready") == 200)
        paths = ["/live", "/health", "/metrics", "/", "/status", "/batches?region=eu"]
        self.assertEqual([probe(port, path) for path in paths], [200] * 3 + [404] * 3)
        variables = {}
        for name, value, code in ("AUTHORITY", pem, 75), ("CERTIFICATE", pem, 77), ("TOKEN", "0123456789abcdef", 0):
            variables[f"HOLDFAST_{name}"] = str(value)
            status = node_command("status", "--node", f"https://{api}", **variables)
            doctor = tool("doctor", f"https://{api}", **variables)
            self.assertEqual((status.returncode, doctor.returncode), (code, code), status.stderr + doctor.stderr)

    def test_the_exit_code_tells_the_cause(self) -> None:
        self.enterContext(contextlib.chdir(self.directory))
        for name in "missing", "damaged", "forbidden":
            tool("init", name, "--local", "us", "--regions", "us,eu")
        os.unlink("missing/data.mdb")
        os.truncate("damaged/data.mdb", 9000)
        os.chmod("forbidden", 0)
        # Root obeys permissions only without its capabilities.
        wrapper = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.getuid() == 0 else []
        taken = f"127.0.0.1:{self.local().port}"
        for code, *words in [
            (66, "missing"),
            (65, "damaged"),
            (77, "forbidden"),
            (77, "forbidden/new"),
            (73, "damaged/data.mdb"),
            (75, "new", "--probe-listen", taken),
            (64, "new", "--deployment", "us,us"),
        ]:
            outcome = node_command(*words, "--listen", f"127.0.0.1:{free_port()}", wrapper=wrapper)
            self.assertEqual(outcome.returncode, code, outcome.stderr)
            self.assertNotRegex(outcome.stderr, "NSCocoa|descriptor:|Error[(]")
        self.assertFalse(os.path.exists("new"))
        self.assertEqual([tool("queues", name).returncode for name in ["missing", "damaged"]], [66, 65])

    def test_the_control_socket_gets_the_acl_of_the_data_file(self) -> None:
        self.enterContext(contextlib.chdir(self.directory))
        tool("init", "local", "--local", "us", "--regions", "us,eu").check_returncode()
        subprocess.run(["setfacl", "--modify", f"user:{os.geteuid()}:rw", "local/data.mdb"], check=True)
        self.local()
        until(lambda: os.path.exists("local/control.sock") and os.stat("local/control.sock").st_mode & 0o070)
        self.assertEqual(acl("local/control.sock"), acl("local/data.mdb"))

    def test_a_node_compacts_a_data_file_unless_that_would_change_who_has_access(self) -> None:
        if os.getuid() != 0:
            self.skipTest("Only root can give files to somebody else.")
        self.enterContext(contextlib.chdir(self.directory))
        wrapper = ["env", "HOLDFAST_COMPACTION=10:eager", "setpriv", "--bounding-set=-chown", "--inh-caps=-chown"]
        for name, owner, permissions, is_compacted in [
            ("user", (1, 0), "u::rw,g::-,o::-", False),
            ("group", (0, 1), "u::rw,g::r,o::-", False),
            ("excluded-group", (0, 1), "u::rw,g::-,o::r", False),
            ("private", (0, 1), "u::rw,g::-,o::-", True),
            ("public", (0, 1), "u::rw,g::r,o::r", True),
            ("named-user", (0, 1), "u::rw,u:2:r,g::-,o::-", True),
        ]:
            data = f"{name}/data.mdb"
            tool("init", name, "--local", "us", "--regions", "us,eu").check_returncode()
            os.chown(data, *owner)
            subprocess.run(["setfacl", "--set", permissions, data], check=True)
            before = acl(data)
            node = self.local(name=name, wrapper=wrapper)
            until(lambda node=node: "compact" in node.log)
            self.assertEqual("the same owner and group" not in node.log, is_compacted, name)
            self.assertEqual((os.stat(data).st_uid, os.stat(data).st_gid), (0, 0) if is_compacted else owner, name)
            self.assertEqual(acl(data), before, name)
            node.post("/append?region=eu", writes([1]))
            if not is_compacted:
                self.assertIn("chown -R 0:0", node.log)
                os.chown(data, 0, 0)
                until(lambda node=node: "was compacted" in node.log)
            node.stop()

    def test_doctor_opens_no_file_in_a_way_that_the_store_takes_for_a_copy(self) -> None:
        self.enterContext(contextlib.chdir(self.directory))
        tool("init", "s", "--local", "us", "--regions", "us,eu").check_returncode()
        doctor = [PROGRAMS / "holdfast", "doctor", "s"]
        subprocess.run(["strace", "-f", "-o", "trace", "-e", "trace=openat", *doctor], capture_output=True, check=True)
        with open("trace") as trace:
            calls = [line for line in trace if "openat(" in line]
        before_data = [before for before, call in itertools.pairwise(calls) if '/data.mdb"' in call]
        # Holdfast's readers announce themselves by opening the directory first.
        self.assertTrue(before_data)
        self.assertEqual([call for call in before_data if "O_DIRECTORY" not in call], [])

    def test_a_node_compacts_between_regular_runs_of_a_reader_that_pins_a_commit(self) -> None:
        node = self.local("--deployment=us,eu", wrapper=["env", "HOLDFAST_COMPACTION=10:eager"])
        until(lambda: "was compacted" in node.log)
        for command in ("doctor",), ("diff", node.directory):

            def count_after_run(command: tuple[object, ...] = command) -> int:
                tool(*command, node.directory).check_returncode()
                return node.log.count("was compacted")

            before = count_after_run()
            until(lambda before=before, count=count_after_run: count() > before + 1, pause=0.2)

    def test_a_container_keeps_an_inherited_acl_that_names_a_user_outside_it(self) -> None:
        self.enterContext(contextlib.chdir(self.directory))
        self.require_namespaces()
        tool("init", "s", "--local", "us", "--regions", "us,eu").check_returncode()
        entry = f"user:{os.geteuid() + 1}:rw-"
        if subprocess.call(["setfacl", "--recursive", "--modify", f"{entry},default:{entry}", "s"]) != 0:
            self.skipTest("This test needs a second user ID.")
        before = acl("s/data.mdb")
        compact = [PROGRAMS / "holdfast", "compact", "s", "--in-place", "--yes"]
        subprocess.run(["unshare", "--map-root-user", *compact], capture_output=True, check=True)
        self.assertEqual(acl("s/data.mdb"), before)

    def test_a_node_exports_every_metric_of_the_dashboard(self) -> None:
        used = set(re.findall(r"holdfast_\w+", (ROOT / "Packaging/grafana-dashboard.json").read_text()))
        for start in self.local, self.replica:
            node = start("--region", f"eu={self.receiver().url}")
            node.post("/configure", DEPLOYMENT | {"entriesMax": 20})
            node.post("/append?region=eu&region=ap", writes(range(1, 21)))
            self.assertEqual(node.ask("POST", "/append?region=ap", writes([21])).status, 507)
            until(lambda node=node: node.queue("eu")["acknowledged"] == 20)
            families = list(text_string_to_metric_families(node.get("/metrics").text))
            self.assertEqual(len(families), len({family.name for family in families}))
            self.assertEqual(used - {sample.name for family in families for sample in family.samples}, set())
            metrics = node.metrics()
            self.assertGreaterEqual(metrics['holdfast_replay_sent_writes_total{region="eu"}'], 20)
            self.assertGreater(metrics["holdfast_transaction_seconds_sum"], 0)
            self.assertEqual(metrics["holdfast_refused_calls_total"], 1)
