"""Replicas that share a proxy of etcd. HOLDFAST_THOROUGH=1 adds nginx and HAProxy, and runs six rounds with each."""

import functools
import signal
from concurrent.futures import ThreadPoolExecutor

from harness import THOROUGH, Node, ProgramTest, digests, free_port, probe, until

# etcd sends a lagging watch at most 1,000 revisions at a time, so this backlog takes more than one response.
BACKLOG_ENTRIES = 1600
NGINX = """
daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
http {
    access_log off; client_body_temp_path body; proxy_temp_path proxy;
    fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    server {
        listen PROXY http2;
        client_max_body_size 0; client_body_timeout 1h; grpc_read_timeout 1h; grpc_send_timeout 1h;
        location / { grpc_pass grpc://ETCD; }
    }
}
"""
HAPROXY = """
listen etcd
    mode http
    timeout connect 5s
    timeout client 1h
    timeout server 1h
    bind PROXY proto h2
    server member ETCD proto h2
"""


def append_after_ten_entries(node: Node, key: str) -> None:
    # Concurrent appends share entries, whereas each of these changes takes one.
    for _ in range(10):
        node.post("/limits?region=eu", {"entries": 9999})
    node.post("/append?region=eu", {"key": key, "value": "v"})


class BacklogTest(ProgramTest):
    def setUp(self) -> None:
        super().setUp()
        self.proxy = f"127.0.0.1:{free_port()}"

    def configuration(self, template: str) -> str:
        (path := self.directory / "proxy.conf").write_text(
            template.replace("PROXY", self.proxy).replace("ETCD", self.etcd)
        )
        return str(path)

    def start(self, node: Node) -> None:
        node.start()
        until(lambda: probe(node.port, "/ready") == 200)

    def check_restarts(self) -> None:
        nodes = [self.replica("--shutdown-delay", 0, name=name, etcd=self.proxy) for name in ("r1", "r2", "r3")]
        nodes[0].post("/configure", {"local": "us", "regions": ["us", "eu"]})
        acknowledged: list[str] = []
        for number in range(6 if THOROUGH else 1):
            survivor = nodes[number % 3]
            stopped, killed = (node for node in nodes if node is not survivor)
            self.assertEqual(len(digests(nodes)), 1)
            self.assertEqual(stopped.stop(signal.SIGTERM), 0)
            killed.stop()
            keys = [f"{number}-{index}" for index in range(BACKLOG_ENTRIES // 10)]
            with ThreadPoolExecutor(20) as pool:
                list(pool.map(functools.partial(append_after_ten_entries, survivor), keys))
            acknowledged += keys
            self.start(stopped)
            self.start(killed)
            survivor.stop()
            self.start(survivor)
            self.assertEqual(len(digests(nodes)), 1)
            for node in nodes:
                queued = [line["key"] for line in node.get("/batches?region=eu&max=9999").lines]
                self.assertCountEqual(queued, acknowledged)

    def test_replicas_return_to_a_large_backlog_with_every_write_behind_the_proxy_of_etcd(self) -> None:
        addresses = ["--listen-addr", self.proxy, "--advertise-client-url", self.proxy, "--endpoints", self.etcd]
        self.background("etcd", "grpc-proxy", "start", *addresses)
        self.check_restarts()

    # Only the proxy of etcd interprets watches.
    if THOROUGH:

        def test_replicas_return_to_a_large_backlog_with_every_write_behind_nginx(self) -> None:
            self.background("/usr/sbin/nginx", "-p", self.directory, "-c", self.configuration(NGINX))
            self.check_restarts()

        def test_replicas_return_to_a_large_backlog_with_every_write_behind_haproxy(self) -> None:
            self.background("/usr/sbin/haproxy", "-f", self.configuration(HAPROXY))
            self.check_restarts()
