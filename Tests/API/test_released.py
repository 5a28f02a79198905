"""Compares the responses of every route, socket request and subcommand with those of the previous release.

After a release, empty CHANGED, delete the previous release's directory in `released`, and record the new programs:

    HOLDFAST_PROGRAMS=DIRECTORY HOLDFAST_RECORD=COMMIT python3 -m unittest test_released

Add new steps at the end of a script: the release is compared as far as it was recorded. A response may have more
members than the recorded one. CHANGED lists the other intended differences.
"""

import contextlib
import json
import os
import pathlib
import re
import shlex
from typing import Any

from harness import DEPLOYMENT, Node, ProgramTest, ask_socket, free_port, node_command, tool, until, writes

GOLDEN = pathlib.Path(__file__).with_name("released")
# Members whose values depend on the time, on random numbers or on the machine; only their type is compared.
VARYING = re.compile(
    r"(?i).*(AtMs|nowMs|beforeMs|oldestMs|silen(t|ce)Ms|agoMs|SeenMs|createdMs|UpMs|timeMs|index|digest|uuid|bytes.*"
    r"|seconds|storeId|lastTransaction|checksum|sha256|lag|movedMs|TickMs|chain|redelivered|openedBy|madeMs|elapsedMs"
    r"|pendingMs|closedMs|slowOperations|slowMs|calmMs|failingMs|isObserved|applied|durable)"
)
# Recorded texts that were changed on purpose, and what replaces each one.
CHANGED: list[tuple[str, str]] = [
    ('"commandVersion":12', '"commandVersion":13'),
]

ROUTES = """
GET /state | GET /configuration | GET /plan | GET /ready | GET /lead | POST /append?region=eu @1
POST /configure {"regions":["us"]} | POST /configure {"local":"us"} | POST /configure [] | POST /configure {"x":1}
POST /configure {"local":"u s","regions":[]} | POST /configure {"local":"us","regions":["eu"]}
POST /configure @deployment | GET /live | GET /ready | GET /health | GET /state | GET /state?consistency=local
GET /state?consistency=x | GET /nothing | PUT /state | HEAD /state | GET /configuration | GET /metrics | GET /deliveries
GET /status | GET /overview | GET / | POST /append?region=eu&region=ap @1-6 | POST /append?region=eu @6-7
POST /append @1 | POST /append?region=mars @1 | POST /append?region=eu {"key":1} | POST /append?region=eu&epoch=9 @8
POST /append?region=eu <html> | GET /batches?region=eu&max=2 | GET /batches | GET /batches?region=eu&max=x
GET /batches?region=mars | POST /acknowledge?region=eu&through=1 | POST /acknowledge?region=eu
POST /acknowledge?region=eu&through=99 | POST /acknowledge?region=eu&through=2&epoch=9 | POST /drain?region=eu&max=1
POST /drain?region=eu&epoch=9 | GET /replay?region=eu | POST /replay?region=eu {"attemptsMax":3,"exhausted":"parkKey"}
POST /replay?region=eu {"rate":0} | POST /replay?region=eu {"exhausted":"x"}
POST /replay?region=eu {"backoffBaseMs":99999} | POST /replay?region=eu {"x":1} | POST /replay?region=eu&epoch=9 {}
PARK eu 3 | GET /dlq?region=eu&values=base64 | GET /dlq?region=eu&position=9 | GET /dlq?region=eu&max=1&from=4
GET /dlq?region=eu&values=x | POST /dlq/retry?region=eu | POST /dlq/retry?region=eu&position=9
POST /dlq/retry?region=eu&all=true&key=k | POST /dlq/retry?region=eu&position=3&epoch=9
POST /dlq/retry?region=eu&position=3
POST /append?region=eu {"origin":"us","incarnation":1,"sequence":20,"key":"k4","value":"v"}
POST /dlq/retry?region=eu&key=k4 | POST /dlq/retry?region=eu&key=k4&dropReplaced=true
POST /dlq/drop?region=eu&all=true | POST /clear-resync?region=eu | POST /pause?region=eu&reason=moved
POST /pause?region=mars | POST /pause?region=eu&epoch=9 | POST /pause?region=eu x=1 | GET /status | GET /overview
POST /resume?region=eu | POST /resume?region=eu | POST /heartbeat?region=eu | POST /heartbeat?region=eu&epoch=9
GET /plan | GET /lead | POST /lead?region=us&process=1 | POST /link lease {"region":"eu"}
POST /link pause {"region":"eu"} | POST /switchover?region=eu&epoch=9 | POST /fail?region=eu
POST /fail?region=us&force=true | POST /fail?region=us&epcoh=1 | POST /fail?region=us&primaryIsOff=1
POST /fail?region=us&to=ap&epoch=1 | GET /lead?after=1 | POST /readmit?region=us | POST /heartbeat?region=us
POST /readmit?region=us&epoch=1 | POST /readmit?region=us | POST /switchover?region=us
POST /configure {"entriesMax":6,"tiers":[["us"],["eu"]]} | POST /append?region=ap @30
POST /configure {"regions":["us","eu"]} | POST /configure {"regions":["us","eu"],"force":true} | GET /state
GET /metrics | GET /digest | POST /check-digest | GET /digest?index=1 | POST /raise-version | POST /snapshot
GET /snapshots/.x
POST /configure {"add":["ap"],"entriesMax":null} | POST /append?region=eu @40-45 | GET /history | GET /limits
GET /limits?region=eu | POST /limits?region=eu {"entries":99,"overflow":"dropOldest"} | POST /limits {"entries":999}
POST /limits?region=eu {"x":1} | GET /batches?region=eu&key=k41 | GET /batches?region=eu&from=12
POST /remove?region=eu | POST /remove?region=eu&position=11&reason=x | POST /remove?region=eu&position=12&park=true
GET /dlq?region=eu | POST /pause?region=eu&forMs=1&untilMs=1 | POST /control look | POST /control batch {}
POST /configure {"leaseMs":1000} | POST /lead?region=eu&process=1 | GET /state
POST /append?except=eu @50 | POST /append?except=mars @51 | POST /append?except=eu&region=us @51 | GET /metrics
"""

SOCKET = """
hello {"version":1} | hello {"version":2} | hello {"version":1,"store":"x"} | nothing {} | pause {"region":"eu","x":1}
look | health | lead | append {"regions":["eu","ap"]} @1-6 | append {"regions":["mars"]} @1
append {"regions":["eu"],"epoch":9} @7 | batch {"region":"eu","entries":2} | batch {"region":"mars"}
ack {"region":"eu","through":1} | ack {"region":"eu","through":99} | take {"region":"eu","queue":2,"through":2}
set-attempts {"region":"eu","queue":2,"position":3,"attempts":1} | park {"region":"eu","queue":2,"first":3,"through":4}
retry-dead {"region":"eu","positions":[3]} | retry-dead {"region":"eu"} | drop-dead {"region":"eu","all":true}
clear-resync {"region":"eu"} | pause {"region":"eu","reason":"moved"} | pause {"region":7} | resume {"region":"eu"}
heartbeat {"region":"eu"} | set-replay {"region":"eu","batchEntries":0} | set-total-limits {"entries":99}
set-limits {"region":"ap","entries":2,"overflow":"dropOldest"} | set-limits {"region":"ap","overflow":"x"}
drop-excess {"region":"ap"} | lease {"region":"us"} | fail {"region":"eu"} | fail {"region":"us","to":"eu","epoch":1}
readmit {"region":"us"} | heartbeat {"region":"us"} | readmit {"region":"us"} | switchover {"region":"us","epoch":9}
switchover {"region":"us"} | set-lease {"leaseMs":1000} | accept-clock
create {"local":"us","regions":["us"]} | create {} | member | forget {"member":"gone"} | forget {} | raise-version
mark-resync {"region":"eu"} | clear-resync {"region":"eu","force":true} | append {"regions":["eu"]} @8-9
remove {"action":"drop","region":"eu","queue":2,"positions":[[8,8]]} | remove {"action":"x"} | wal-start
configure {"remove":["ap"]} | configure {"remove":["ap"],"force":true} | ack {"region":"eu","through":9}
clear-resync {"region":"eu"} | wal-start | wal-verify
wal-append {"region":"us","log":1,"base":{"index":0,"tag":0},"fence":0,"raisesFence":true}
wal-reset | wal-skip {"region":"eu"} | wal-stop | metrics
append {"except":"us"} @10 | append {"except":"mars"} @11 | raise-version {"members":3} | raise-version {"members":1}
"""

SUBCOMMANDS = """
queues s | init s --local us --regions us,eu,ap --suspect-after-ms 3600000 | init s --local us --regions us | info s
version | append s --region eu --region ap @1-6 | append s --region mars @1 | append s --region eu --if-epoch 9 @7
queues s | records s --region eu --values utf8 | records s --region mars | get s --region eu --position 2
get s --region eu --position 9 | ack s --region eu --through 1 | ack s --region eu --through 99
drain s --region eu --limit 1 | snapshot s | digest s | diff s s
region replay s eu --attempts-max 1 --exhausted park --batch-entries 1 | region replay s eu --rate 0
replay s --region eu --once --exec "grep -qv k[34]" | dlq list s | dlq show s --region eu --position 3
dlq export s --region eu | dlq retry s --region eu --position 9 | dlq retry s --region eu --position 3 --force
dlq drop s --region eu --position 4 | dlq drop s --region eu --position 4 --yes | lost s | region limits s
region limits s ap --entries 2 --overflow dropOldest | region limits s ap --entries 6 | append s --region ap @8
region status s | region plan s | region pause s eu --reason moved | region resume s eu | region clear-resync s eu
region fail s eu | region fail s us --to ap | region readmit s us | region heartbeat s us | region readmit s us
region switchover s us | region lease s | region follow s --limit 1 | history s | check s --level deep | upgrade s
compact s --in-place | backup s --to b | restore b --to r --yes | recover s --to n | load l | clock accept s
init t --local us --regions us,eu,ap --suspect-after-ms 3600000 | append t --region eu @1-9 | stats t | doctor nothing
drop t --region eu --key k1 | drop t --region eu --key k1 --yes | park t --region eu --key k2 --yes | dlq list t
get t --region eu --position 1 | move t --region eu --to-region ap | move t --region eu --to-region ap --yes
move t --region eu --to-region mars --yes | lost t | region add t --region sa | region remove t --region ap --yes
region remove t --region sa --yes | region failover t | replication status t | replication reset t --yes | queues t
backup t --to tb | restore tb --to tr --epoch 1 --yes | restore tb --to ts --epoch 5 --yes
region clear-resync ts --region eu | restore nothing --to tn --yes | history t
"""

NODE = """
status --node 127.0.0.1:1 | status --node ftp://x | run n --name a/b | run n --listen x | run n --config missing.toml
run n --etcd 127.0.0.1:1 | run n --region eu | run n --http-key k | run file | run damaged | restore nothing --to r
restore nothing --to r --etcd 127.0.0.1:1
"""


def steps(script: str) -> list[str]:
    return [step.strip() for step in re.split(r"[|\n]", script) if step.strip()]


def split_input(step: str) -> tuple[str, str]:
    """Splits off `@FIRST-LAST`, which stands for writes with those numbers."""
    match = re.fullmatch(r"(.*) @(\d+)(?:-(\d+))?", step)
    return (match[1], writes(range(int(match[2]), int(match[3] or match[2]) + 1))) if match else (step, "")


def masked(value: Any, name: str = "") -> Any:
    if isinstance(value, dict):
        return {key: masked(member, key) for key, member in value.items()}
    if isinstance(value, list):
        return [masked(element, name) for element in value]
    return f"<{type(value).__name__}>" if VARYING.fullmatch(name) and value is not None else value


def parsed(text: str) -> list[Any]:
    """The lines of a text as JSON where they are that, without the parts that differ between runs."""
    text = re.sub(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UUID", text)
    text = re.sub(r'(?<=")/[^"]*holdfast-api-\w+', "DIRECTORY", text)
    text = re.sub(r"(?<=127\.0\.0\.1:)\d+|(?<=applied )\d+|\d{8}T\d{6}Z?", "N", text)
    text = re.sub(r'(?<="holdfast":")[\d.]+|(?<="version":")[\d.]+', "VERSION", text)
    text = re.sub(r"(?<=recorded at )\S+Z", "TIME", text)
    text = re.sub(r'(?<="epoch":)\d{13}', '"<time>"', text)
    text = re.sub(r" --if-plan [0-9a-f]{12}", "", text)
    lines = []
    for line in text.splitlines():
        word, members = re.fullmatch(r"((?:ok|error) )?(.*)", line).groups()
        try:
            lines += [word] * bool(word) + [masked(json.loads(members))]
        except ValueError:
            lines.append(line)
    return lines


def restricted(actual: Any, recorded: Any) -> Any:
    """`actual` without the members that `recorded` lacks."""
    if isinstance(actual, dict) and isinstance(recorded, dict):
        return {key: restricted(actual[key], recorded[key]) for key in recorded if key in actual}
    if isinstance(actual, list) and isinstance(recorded, list) and len(actual) == len(recorded):
        return [restricted(*pair) for pair in zip(actual, recorded)]
    return actual


class ReleasedTest(ProgramTest):
    def compare(self, name: str, results: list[dict[str, Any]]) -> None:
        if release := os.environ.get("HOLDFAST_RECORD"):
            (GOLDEN / release).mkdir(exist_ok=True)
            lines = [json.dumps(result, separators=(",", ":")) + "\n" for result in results]
            (GOLDEN / release / f"{name}.jsonl").write_text("".join(lines))
            return
        (path,) = GOLDEN.glob(f"*/{name}.jsonl")
        text = path.read_text()
        for old, new in CHANGED:
            text = text.replace(old, new)
        recordings = [json.loads(line) for line in text.splitlines()]
        for actual, recorded in zip(results[: len(recordings)], recordings, strict=True):
            with self.subTest(recorded["request"]):
                self.assertEqual(restricted(actual, recorded), recorded)

    def route(self, node: Node, step: str) -> dict[str, Any]:
        request, body = split_input(step)
        method, path, *rest = request.split(" ", 2)
        if method == "PARK":
            node.park(path, int(rest[0]))
            return {}
        response = node.ask(method, path, DEPLOYMENT if rest == ["@deployment"] else "".join(rest) + body)
        content: Any = None if path == "/" else parsed(response.text)
        if path == "/metrics":
            content = {line.split()[2]: line.split()[3] for line in content if line.startswith("# TYPE")}
        if path == "/overview":
            # The number of samples depends on the time.
            del content[0]["history"]
        return {"status": response.status, "type": response.type, "body": content}

    def start_leader(self) -> Node:
        """Starts a replica, and waits for its election and its first report, which some responses show."""
        node = self.replica()
        until(lambda: node.get("/status").json["leader"] and node.get("/status").json["replicas"][0]["address"])
        return node

    def test_routes(self) -> None:
        node = self.start_leader()
        # The replica asks for the size of etcd in the background.
        until(lambda: node.get("/status").json["log"]["members"][0].get("space"))
        self.compare("routes", [{"request": step} | self.route(node, step) for step in steps(ROUTES)])

    def test_socket(self) -> None:
        node = self.start_leader()
        node.post("/configure", DEPLOYMENT)
        answers = [ask_socket(node.socket_directory, "\n".join(split_input(step))) for step in steps(SOCKET)]
        self.compare(
            "socket", [{"request": step, "answer": parsed(text)} for step, text in zip(steps(SOCKET), answers)]
        )

    def test_subcommands(self) -> None:
        results = []
        with contextlib.chdir(self.directory):
            for step in steps(SUBCOMMANDS):
                command, lines = split_input(step)
                words = shlex.split(command)
                has_format = words[0] != "load" and words[:2] != ["dlq", "export"]
                outcome = tool(*words, *["--format", "jsonl"] * has_format, stdin=lines)
                output = {"output": parsed(outcome.stdout), "errors": parsed(outcome.stderr)}
                results.append({"request": step, "status": outcome.returncode} | output)
        self.compare("subcommands", results)

    def test_exit_codes_of_the_node(self) -> None:
        results = []
        with contextlib.chdir(self.directory):
            pathlib.Path("file").touch()
            tool("init", "damaged", "--local", "us", "--regions", "us,eu")
            pathlib.Path("damaged/data.mdb").write_bytes(b"?" * 8192)
            for step in steps(NODE):
                listen = ["--listen", f"127.0.0.1:{free_port()}"] * (step in ("run file", "run damaged"))
                results.append({"request": step, "status": node_command(*step.split(), *listen).returncode})
        self.compare("node", results)
