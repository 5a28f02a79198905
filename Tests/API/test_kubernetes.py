"""Runs the pods of Packaging/kubernetes as local processes, with the manifests' arguments, files and probes."""

import contextlib
import http.client
import os
import pathlib
import re
import shutil
import signal
import ssl
import subprocess
import tempfile
from typing import Any

import kubernetes_validate
import yaml
from harness import PROGRAMS, ROOT, ProgramTest, probe, until, writes

MANIFESTS = ROOT / "Packaging/kubernetes"


class Pod:
    """A pod of the StatefulSet, with a loopback address and a directory in place of its network and its root."""

    def __init__(self, directory: pathlib.Path, spec: Any, ordinal: int, sources: dict[str, dict[str, str]]) -> None:
        self.name, self.sources, self.spec = f"holdfast-{ordinal}", sources, spec["template"]["spec"]
        self.root, self.container = directory / self.name, self.spec["containers"][0]
        self.address = f"127.{1 + os.getpid() // 256 % 250}.{os.getpid() % 256}.{1 + ordinal}"
        self.ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        self.hosts = directory / "hosts"
        with open(self.hosts, "a") as hosts:
            print(self.address, f"{self.name}.{spec['serviceName']}", file=hosts)

    def mount(self) -> None:
        """Creates or updates the volumes as the kubelet does, which switches all files with one symbolic link."""
        volumes = {volume["name"]: volume for volume in self.spec["volumes"]}
        for mount in self.container["volumeMounts"]:
            path = self.root / mount["mountPath"].lstrip("/")
            path.mkdir(parents=True, exist_ok=True)
            if not (volume := volumes.get(mount["name"])):
                (path / "lost+found").mkdir(exist_ok=True)
                continue
            version = pathlib.Path(tempfile.mkdtemp(prefix="..", dir=path))
            source = volume["secret"]["secretName"] if "secret" in volume else volume["configMap"]["name"]
            for name, text in self.sources[source].items():
                (version / name).write_text(text)
                with contextlib.suppress(FileExistsError):
                    (path / name).symlink_to(f"..data/{name}")
            (path / "..next").symlink_to(version.name)
            (path / "..next").replace(path / "..data")

    def start(self) -> None:
        self.mount()
        variables = {}
        for variable in self.container["env"]:
            (source,) = variable["valueFrom"].values()
            is_name = source.get("fieldPath") == "metadata.name"
            variables[variable["name"]] = self.name if is_name else self.sources[source["name"]][source["key"]]
        words = [re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], word) for word in self.container["args"]]
        words = [re.sub("(^|=)/", rf"\1{self.root}/", word.replace("0.0.0.0", self.address)) for word in words]
        with_names = ["unshare", "-rm", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', self.hosts]
        with open(self.root / "log", "ab") as log:
            self.process = subprocess.Popen(
                [*with_names, PROGRAMS / "holdfast-node", *words], env=variables, stderr=log
            )

    def probe(self, kind: str) -> int | None:
        request = self.container[kind]["httpGet"]
        return probe(self.ports[request["port"]], request["path"], self.address)

    def is_ready(self) -> bool:
        is_live = self.process.poll() is None and self.probe("livenessProbe") in (None, 200)
        assert is_live, (self.root / "log").read_text()
        return self.probe("readinessProbe") == 200

    def refusal(self, path: str, body: str) -> str | None:
        try:
            self.post(path, body)
        except (OSError, AssertionError) as error:
            return str(error)
        return None

    def configure(self) -> None:
        """Creates the deployment of a single node, once its store is open."""
        until(lambda: self.refusal("/configure", '{"local":"us","regions":["us","eu"]}') is None)

    def stop(self, by: int = signal.SIGTERM) -> int:
        self.process.send_signal(by)
        return self.process.wait(60)

    def post(self, path: str, body: str = "") -> None:
        """Sends a request as a client of the Service would."""
        context = ssl.create_default_context(cadata=self.sources["holdfast-tls"]["ca.crt"])
        token = self.sources["holdfast-tokens"]["tokens"].split()[-1]
        with contextlib.closing(http.client.HTTPConnection(self.address, self.ports["api"], timeout=60)) as client:
            client.connect()
            client.sock = context.wrap_socket(client.sock, server_hostname="holdfast")
            client.request("POST", path, body, {"Authorization": f"Bearer {token}"})
            response = client.getresponse()
            assert response.status in (200, 204), response.read()


class ManifestTest(ProgramTest):
    def secrets(self) -> dict[str, dict[str, str]]:
        """The secrets that the commands of the guide create."""
        guide = (ROOT / "Documentation/Server.md").read_text()
        (script,) = re.findall(r"```sh\n(umask.*?)```", guide, re.DOTALL)
        (self.directory / "Packaging").symlink_to(ROOT / "Packaging")
        subprocess.run(["bash", "-ec", script], cwd=self.directory, capture_output=True, check=True)
        return {
            name: {file: (self.directory / file).read_text() for file in re.findall(r"--from-file=(\S+)", options)}
            for name, options in re.findall(r"create secret generic (\S+) (.*)", guide)
        }

    def load(self, manifest: str, url: str) -> tuple[list[Any], dict[str, dict[str, str]]]:
        """The objects of a manifest that delivers to `url`, and the contents of its ConfigMap and its secrets."""
        if subprocess.run(["unshare", "-rm", "true"], check=False).returncode != 0:
            self.skipTest("The names of the pods need a mount namespace.")
        objects = list(yaml.safe_load_all((MANIFESTS / manifest).read_text()))
        config = objects[0]["data"]
        config["regions.toml"] = re.sub('https://[^"]+', url, config["regions.toml"])
        if "etcd" in config:
            config["etcd"] = self.etcd
        return objects, self.secrets() | {objects[0]["metadata"]["name"]: config}


class KubernetesTest(ManifestTest):
    def roll_out(self, manifest: str) -> None:
        away, back = self.receiver(), self.receiver()
        away.status = 503
        objects, sources = self.load(manifest, away.url)
        spec, config = objects[-1]["spec"], objects[0]["data"]
        pods = [Pod(self.directory, spec, ordinal, sources) for ordinal in range(spec["replicas"])]
        keys: list[str] = []

        def append(through: list[Pod]) -> None:
            for pod in through:
                pod.post("/append?region=eu", writes([len(keys) + 1]))
                keys.append(f"k{len(keys) + 1}")

        # Each pod becomes ready without the later ones.
        for pod in pods:
            pod.start()
            self.addCleanup(pod.stop, signal.SIGKILL)
            if len(pods) == 1:
                pod.configure()
            until(pod.is_ready)
            append([pod])
        # A rolling update begins with the highest ordinal.
        for pod in reversed(pods):
            self.assertEqual(pod.stop(), 0)
            append([other for other in pods if other is not pod])
            pod.start()
            until(pod.is_ready)
        # All pods start at once, and the first has lost its volume.
        if len(pods) > 1:
            pods[-1].post("/snapshot")
            self.assertEqual([pod.stop() for pod in pods], [0] * len(pods))
            shutil.rmtree(pods[0].root)
            for pod in pods:
                pod.start()
            until(lambda: all(pod.is_ready() for pod in pods))
        append(pods)
        config["regions.toml"] = config["regions.toml"].replace(away.url, back.url)
        for pod in pods:
            pod.mount()
        until(lambda: len(set(back.received)) == len(keys))
        token = sources["holdfast-tokens"]["eu-token"].strip()
        self.assertEqual(list(dict.fromkeys(back.received)), [(key, f"Bearer {token}") for key in keys])
        if len(pods) == 1:
            pods[0].stop()
            shutil.rmtree(pods[0].root)
            pods[0].start()
            until(lambda: "notConfigured" in (pods[0].refusal("/append?region=eu", writes([1])) or ""))
            self.assertFalse(pods[0].is_ready())

    def test_one_node(self) -> None:
        self.roll_out("node.yaml")

    def test_three_replicas(self) -> None:
        self.roll_out("replicas.yaml")

    def test_the_manifests_match_the_schemas(self) -> None:
        for manifest in "node.yaml", "replicas.yaml":
            for item in yaml.safe_load_all((MANIFESTS / manifest).read_text()):
                kubernetes_validate.validate(item, "1.37", strict=True)
