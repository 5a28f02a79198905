"""Applies the manifests to a real API server and its controllers, and takes them through an operator's incidents.

This needs kube-apiserver, kube-controller-manager and kubectl. It plays the scheduler, the kubelet and kube-proxy.
"""

import collections
import contextlib
import itertools
import json
import os
import re
import signal
import subprocess
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import httpx
import yaml
from harness import ROOT, free_port, start_etcd, until, writes
from test_kubernetes import ManifestTest, Pod

ROUNDS = int(os.environ.get("HOLDFAST_KUBERNETES_ROUNDS", "3"))
PODS = "/api/v1/namespaces/default/pods"
# A pod with this image runs, but never becomes ready.
BROKEN = "localhost/broken"
ROUTING_LAG_SECONDS = 1


class ControlPlaneTest(ManifestTest):
    def setUp(self) -> None:
        super().setUp()
        etcd, address = start_etcd(self.directory / "kubernetes")
        self.enterContext(etcd)
        self.addCleanup(etcd.kill)
        self.enterContext(contextlib.chdir(self.directory))
        subprocess.run(["openssl", "genrsa", "-out", "accounts.key"], check=True, capture_output=True)
        (self.directory / "users.csv").write_text("test,admin,1,system:masters\n")
        url = f"https://127.0.0.1:{(port := free_port())}"
        self.launch(
            f"kube-apiserver --etcd-servers http://{address} --bind-address 127.0.0.1 --advertise-address 127.0.0.1 "
            f"--secure-port {port} --endpoint-reconciler-type none --cert-dir certs --token-auth-file users.csv "
            "--service-cluster-ip-range 10.96.0.0/24 --service-account-issuer https://localhost "
            "--service-account-key-file accounts.key --service-account-signing-key-file accounts.key"
        )
        settings = {
            "clusters": [{"name": "t", "cluster": {"server": url, "certificate-authority": "certs/apiserver.crt"}}],
            "users": [{"name": "t", "user": {"token": "test"}}],
            "contexts": [{"name": "t", "context": {"cluster": "t", "user": "t"}}],
            "current-context": "t",
        }
        (self.directory / "config").write_text(json.dumps(settings))
        until(lambda: self.run_kubectl("kubectl get --raw /readyz").returncode == 0, pause=0.5)
        self.launch(
            "kube-controller-manager --kubeconfig config --secure-port 0 --leader-elect=false "
            "--controllers statefulset,serviceaccount,disruption,endpointslice,garbagecollector"
        )
        until(lambda: self.run_kubectl("kubectl get serviceaccount default").returncode == 0, pause=0.5)
        headers = {"Authorization": "Bearer test"}
        self.api = self.enterContext(
            httpx.Client(base_url=url, verify="certs/apiserver.crt", headers=headers, trust_env=False, timeout=60)
        )
        self.api.post("/api/v1/nodes", json={"metadata": {"name": "machine"}}).raise_for_status()
        self.has_ended = threading.Event()
        self.tasks: list[Future[None]] = []
        self.threads = self.enterContext(ThreadPoolExecutor(16))
        self.addCleanup(self.has_ended.set)
        # The newest process of each pod, the keys of the acknowledged writes, and the errors of the other attempts.
        self.pods: dict[str, Pod] = {}
        self.keys: list[str] = []
        self.failures: list[str] = []

    def launch(self, command: str) -> None:
        process = self.enterContext(subprocess.Popen(command.split(), stderr=subprocess.DEVNULL))
        self.addCleanup(process.kill)

    def run_kubectl(self, script: str) -> subprocess.CompletedProcess[str]:
        variables = os.environ | {"KUBECONFIG": "config", "HOME": str(self.directory)}
        return subprocess.run(["bash", "-ec", script], env=variables, capture_output=True, text=True, check=False)

    def kubectl(self, script: str) -> str:
        outcome = self.run_kubectl(script)
        for task in filter(Future.done, self.tasks):
            task.result()
        self.assertEqual(outcome.returncode, 0, outcome.stderr)
        return outcome.stdout

    def repeat(self, step: Callable[[], None], seconds: float) -> None:
        def run() -> None:
            while not self.has_ended.wait(seconds):
                step()

        self.tasks.append(self.threads.submit(run))

    # The parts of a cluster that do not run here.

    def run_kubelet(self, sources: dict[str, dict[str, str]]) -> None:
        known: set[str] = set()

        def step() -> None:
            for item in self.api.get(PODS).json()["items"]:
                if item["metadata"]["uid"] not in known:
                    known.add(item["metadata"]["uid"])
                    self.tasks.append(self.threads.submit(self.run_pod, item, sources))

        self.repeat(step, 0.2)

    def run_pod(self, item: Any, sources: dict[str, dict[str, str]]) -> None:
        """Starts a pod, reports its readiness, and stops it as the kubelet does once it is deleted."""
        name, spec = item["metadata"]["name"], item["spec"]
        path, ordinal = f"{PODS}/{name}", int(name[-1])
        self.api.post(f"{path}/binding", json={"metadata": {"name": name}, "target": {"name": "machine"}})
        spec["volumes"] = [volume for volume in spec["volumes"] if "persistentVolumeClaim" not in volume]
        pod = Pod(self.directory, {"template": item, "serviceName": spec["subdomain"]}, ordinal, sources)
        if pod.container["image"] == BROKEN:
            pod.container["args"].append("--probe-listen=wrong")
        pod.start()
        if not self.pods and "etcd" not in sources["holdfast"]:
            pod.configure()
        self.pods[name], reported = pod, None
        while not self.has_ended.wait(0.2) and "deletionTimestamp" not in self.api.get(path).json()["metadata"]:
            if (is_ready := pod.probe("readinessProbe") == 200) != reported:
                conditions, reported = ([{"type": "Ready", "status": str(is_ready)}], is_ready)
                status = {"phase": "Running", "podIP": f"10.1.0.{ordinal + 1}", "conditions": conditions}
                merge = {"Content-Type": "application/merge-patch+json"}
                self.api.patch(f"{path}/status", json={"status": status}, headers=merge).raise_for_status()
        deadline = time.monotonic() + spec["terminationGracePeriodSeconds"]
        if hook := pod.container.get("lifecycle", {}).get("preStop"):
            subprocess.run(hook["exec"]["command"], check=True)
        pod.process.send_signal(signal.SIGTERM)
        pod.process.wait(deadline - time.monotonic())
        self.api.delete(path, params={"gracePeriodSeconds": 0})

    def run_client(self) -> None:
        """Appends about once a second through the Service, whose routing follows its endpoints with a lag."""
        slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
        views: collections.deque[list[str]] = collections.deque([[]], maxlen=ROUTING_LAG_SECONDS * 10 + 1)
        turns = itertools.count()

        def route() -> None:
            found = self.api.get(slices, params={"labelSelector": "kubernetes.io/service-name=holdfast"}).json()
            endpoints = [each for item in found["items"] for each in item["endpoints"] or []]
            views.append([each["targetRef"]["name"] for each in endpoints if each["conditions"]["ready"]])

        def append() -> None:
            number, names = len(self.keys) + 1, views[0]
            try:
                assert names, "The Service has no endpoint."
                # Each pod is tried, so that a refused connection does not depend on luck.
                for name in sorted(names, reverse=next(turns) % 2 == 0):
                    self.pods[name].post("/append?region=eu", writes([number]))
                self.keys.append(f"k{number}")
            except (OSError, AssertionError) as error:
                self.failures.append(repr(error))

        self.repeat(route, 0.1)
        self.repeat(append, 0.7)

    # The incidents.

    def roll_out(self, command: str) -> None:
        self.kubectl(f"{command}; kubectl rollout status statefulset/holdfast --timeout 3m")
        count = len(self.keys)
        until(lambda: len(self.keys) > count + 2)

    def evict(self, name: str) -> int:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        return self.api.post(f"{PODS}/{name}/eviction", json=eviction).status_code

    def break_image(self, last: str) -> None:
        self.kubectl(f"kubectl set image statefulset/holdfast node={BROKEN}")
        until(lambda: self.pods[last].container["image"] == BROKEN)
        self.kubectl(f"kubectl wait pod/{last} --for condition=Ready=False")

    def operate(self, manifest: str) -> None:
        receiver = self.receiver()
        objects, sources = self.load(manifest, receiver.url)
        (self.directory / manifest).write_text(yaml.safe_dump_all(objects))
        spec = objects[-1]["spec"]
        last = f"holdfast-{spec['replicas'] - 1}"
        guide = (ROOT / "Documentation/Server.md").read_text().replace("Packaging/kubernetes/", "")
        self.kubectl("\n".join(re.findall("^kubectl create secret.*", guide, re.MULTILINE)))
        self.run_kubelet(sources)
        self.run_client()
        if manifest == "node.yaml":
            # A StatefulSet with the default policy is stuck at a broken pod, and the guide's commands replace it.
            del spec["podManagementPolicy"]
            (self.directory / "earlier.yaml").write_text(yaml.safe_dump_all(objects))
            self.roll_out("kubectl apply -f earlier.yaml")
            self.break_image(last)
            self.assertIn("Forbidden", self.run_kubectl(f"kubectl apply -f {manifest}").stderr)
            steps = (ROOT / "CHANGELOG.md").read_text().replace("Packaging/kubernetes/", "")
            self.roll_out(re.findall(r"```sh\n(kubectl delete statefulset.*?)\n```", steps, re.DOTALL)[0])
        self.roll_out(f"kubectl apply -f {manifest}")
        self.assertEqual(
            self.kubectl("kubectl get service -l app.kubernetes.io/component=pods -o name").split(),
            ["service/holdfast-pods"],
        )
        self.failures.clear()
        for number in range(ROUNDS):
            self.roll_out("kubectl rollout restart statefulset/holdfast")
            self.break_image(last)
            broken = self.pods[last]
            self.assertEqual(self.evict(last), 201)
            until(lambda broken=broken: self.pods[last] is not broken)
            self.roll_out(f"kubectl set image statefulset/holdfast node=localhost/corrected-{number}")
            if spec["replicas"] > 1:
                self.assertEqual([self.evict("holdfast-0"), self.evict("holdfast-1")], [201, 429])
                self.roll_out("kubectl wait pod/holdfast-0 --for delete")
        keys = list(self.keys)
        until(lambda: keys[-1] in dict(receiver.received))
        self.assertEqual(list(dict(receiver.received))[: len(keys)], keys)
        print(f"{manifest}: {len(keys)} writes arrived; failed attempts: {dict(collections.Counter(self.failures))}")

    def test_one_node_refuses_no_connection_while_it_is_in_the_service(self) -> None:
        self.operate("node.yaml")
        self.assertEqual([failure for failure in self.failures if "no endpoint" not in failure], [])

    def test_three_replicas_fail_no_append(self) -> None:
        self.operate("replicas.yaml")
        self.assertEqual(self.failures, [])
