"""The machines of a deployment as network namespaces, and the faults that each can have.

The process must run behind `UNSHARE`. Every address here then exists only in its own namespaces.
"""

import json
import pathlib
import re
import signal
import socket
import struct
import subprocess
import threading

from harness import ROOT, Node, Sickness, etcd_command, fill_disk, mount_disk, until

# The address of the load balancer in the guide. The clients, the receiver and the name server share it.
OFFICE = "10.0.0.9"
DISK_MEBIBYTES = 64


def ip(words: str) -> None:
    subprocess.run(["ip", *words.split()], check=True)


class Network:
    """A bridge that joins the machines, and a name server for them."""

    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        # A name that is missing here gets no response at all, as when its name server is down.
        self.addresses: dict[str, str] = {}
        mount_disk("/run", 1)
        for words in "link set lo up", "link add name lan up type bridge", f"address add {OFFICE}/24 dev lan":
            ip(words)
        (directory / "resolv.conf").write_text(f"nameserver {OFFICE}\n")
        subprocess.run(["mount", "--bind", directory / "resolv.conf", "/etc/resolv.conf"], check=True)
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind((OFFICE, 53))
        threading.Thread(target=self._serve_names, args=[server], daemon=True).start()

    def _serve_names(self, server: socket.socket) -> None:
        while True:
            query, client = server.recvfrom(512)
            end = query.index(0, 12) + 5
            is_reverse = query[end - 4 : end - 2] == b"\0\x0c"
            address = self.addresses.get(query[13 : 13 + query[12]].decode())
            if not address and not is_reverse:
                continue
            record = b""
            if address and query[end - 4 : end - 2] == b"\0\1":
                record = struct.pack(">HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address)
            header = query[:2] + struct.pack(">5H", 0x8180, 1, bool(record), 0, 0)
            server.sendto(header + query[12:end] + record, client)

    def start_load_balancer(self) -> str:
        """Starts HAProxy with the unchanged configuration of the guide, and returns its URL."""
        guide = (ROOT / "Documentation/Replicas.md").read_text()
        (configuration,) = re.findall(r"```haproxy\n(.*?)```", guide, re.DOTALL)
        (self.directory / "haproxy.cfg").write_text(configuration)
        with open(self.directory / "haproxy.log", "wb") as log:
            command = ["/usr/sbin/haproxy", "-db", "-n", "200", "-f", self.directory / "haproxy.cfg"]
            subprocess.Popen(command, stdout=log, stderr=log)
        return f"http://{OFFICE}:7000"


class Machine:
    """A machine with one server process. Each fault is a method, and `heal` ends all of them."""

    def __init__(self, network: Network, name: str, number: int) -> None:
        self.network, self.name, self.address = network, name, f"10.0.0.{number}"
        self.host = f"{name}.test"
        self.enter = ["nsenter", f"--net=/run/netns/{name}"]
        ip(f"netns add {name}")
        ip(f"link add name {name} up master lan type veth peer name eth0 netns {name}")
        for words in "link set lo up", f"address add {self.address}/24 dev eth0", "link set eth0 up":
            ip(f"-n {name} {words}")
        network.addresses[name] = self.address

    @property
    def process(self) -> subprocess.Popen[bytes]:
        raise NotImplementedError

    def start(self) -> None:
        raise NotImplementedError

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def freeze(self) -> None:
        self.process.send_signal(signal.SIGSTOP)

    def cut_off(self) -> None:
        ip(f"link set {self.name} nomaster")

    def drop_packets_to(self, other: "Machine") -> None:
        ip(f"-n {self.name} route add blackhole {other.address}")

    def lose_name(self) -> None:
        del self.network.addresses[self.name]

    def heal(self) -> None:
        self.network.addresses[self.name] = self.address
        ip(f"link set {self.name} master lan")
        ip(f"-n {self.name} route flush type blackhole")
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGCONT)
        else:
            self.start()


class EtcdMachine(Machine):
    """The member `number` of three, with etcd's default timeouts."""

    def __init__(self, network: Network, number: int) -> None:
        super().__init__(network, f"e{number}", 10 + number)
        self.endpoint = f"{self.host}:2379"
        self.start()

    @property
    def process(self) -> subprocess.Popen[bytes]:
        return self._process

    def start(self) -> None:
        path = self.network.directory / self.name
        command = etcd_command(
            path,
            f"http://{self.address}:2379",
            f"http://{self.address}:2380",
            name=self.name,
            initial_cluster=",".join(f"e{n}=http://10.0.0.{10 + n}:2380" for n in (1, 2, 3)),
        )
        with open(f"{path}.log", "ab") as log:
            self._process = subprocess.Popen([*self.enter, *command], stdout=log, stderr=log)

    def become_leader(self, members: list["EtcdMachine"]) -> None:
        def control(*words: str) -> subprocess.CompletedProcess[bytes]:
            endpoints = ",".join(f"{member.address}:2379" for member in members)
            return subprocess.run(["etcdctl", "--endpoints", endpoints, *words], capture_output=True, check=False)

        until(lambda: control("endpoint", "health").returncode == 0)
        statuses = json.loads(control("endpoint", "status", "-w", "json").stdout)
        (own,) = (row["Status"]["header"]["member_id"] for row in statuses if self.address in row["Endpoint"])
        until(lambda: control("move-leader", f"{own:x}").returncode == 0)


class NodeMachine(Machine):
    """A machine that runs holdfast-node on a small disk of its own."""

    def __init__(self, network: Network, number: int, *options: object) -> None:
        super().__init__(network, f"r{number}", number)
        self.disk = network.directory / self.name
        self.disk.mkdir()
        mount_disk(self.disk, DISK_MEBIBYTES)
        self.sickness = Sickness(network.directory, self.name)
        wrapper = [*self.enter, *self.sickness.wrapper]
        options = ("--name", self.name, "--advertise", f"{self.host}:7001", "--allow-anonymous", *options)
        self.node = Node(self.disk, *options, wrapper=wrapper, host=self.address, port=7001)

    @property
    def process(self) -> subprocess.Popen[bytes]:
        return self.node.process

    def start(self) -> None:
        self.node.start()

    def fill_disk(self, leaving: int = 0) -> None:
        fill_disk(self.disk / "filler", leaving)

    def heal(self) -> None:
        self.sickness.set()
        (self.disk / "filler").unlink(missing_ok=True)
        super().heal()
