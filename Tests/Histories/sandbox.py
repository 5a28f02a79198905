"""Plays a history in namespaces of its own.

It can then mount small disks, no other process can take the port of a stopped node, and all its processes and files
disappear when it ends.
"""

import dataclasses
import fcntl
import json
import os
import socket
import struct
import subprocess
import sys
import tempfile

from harness import PROGRAMS, ROOT, UNSHARE, mount_disk
from history import History, Outcome
from player import play

SIOCSIFFLAGS, IFF_UP = 0x8914, 1


def play_in_sandbox(history: History) -> Outcome:
    with tempfile.TemporaryDirectory(prefix="holdfast-history-") as directory:
        variables = {"HOLDFAST_PROGRAMS": str(PROGRAMS), "PYTHONPATH": str(ROOT / "Tests/API"), "no_proxy": "*"}
        if history.seed % 2 == 0:
            # The backlogs are too small for the usual trigger. With this one, an open store compacts twice a second.
            variables["HOLDFAST_COMPACTION"] = "50:eager"
        output = subprocess.check_output(
            [*UNSHARE, sys.executable, "-B", __file__],
            input=json.dumps(dataclasses.asdict(history)).encode(),
            env=os.environ | variables | {"TMPDIR": directory},
        )
    return Outcome(**json.loads(output))


if __name__ == "__main__":
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
    # Signals do not lose the page cache, so a real disk would only add the time of its syncs.
    mount_disk(os.environ["TMPDIR"], mebibytes=2048)
    os.chdir(os.environ["TMPDIR"])
    json.dump(vars(play(History.decode(json.load(sys.stdin)))), sys.stdout)
