"""holdfast.Client with the proxy variables of the environment."""

import contextlib
import os
import select
import socket
import socketserver
import ssl
import subprocess
import threading
from unittest import mock

import holdfast
from harness import PROGRAMS, ProgramTest, free_port, make_certificate


class ForwardProxy(socketserver.ThreadingTCPServer):
    """Records the head of each connection's first request, and relays the connection to one loopback port."""

    daemon_threads = True

    def __init__(self, upstream: int, tls: ssl.SSLContext | None) -> None:
        super().__init__(("127.0.0.1", 0), _Relay)
        self.upstream, self.tls, self.heads = upstream, tls, []
        self.url = f"{'https' if tls else 'http'}://user:p%40ss@127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()


class _Relay(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        proxy = self.server
        client = proxy.tls.wrap_socket(self.request, server_side=True) if proxy.tls else self.request
        with client, socket.create_connection(("127.0.0.1", proxy.upstream)) as node, contextlib.suppress(OSError):
            data = client.recv(1 << 16)
            proxy.heads.append(data.partition(b"\r\n\r\n")[0].decode())
            if data.startswith(b"CONNECT"):
                client.sendall(b"HTTP/1.1 200 Connected\r\n\r\n")
                data = client.recv(1 << 16)
            source = client
            while data:
                origin = f" http://127.0.0.1:{proxy.upstream}/".encode()
                (node if source is client else client).sendall(data.replace(origin, b" /"))
                source = select.select([client, node], [], [])[0][0]
                data = source.recv(1 << 16)


class ProxyTest(ProgramTest):
    def setUp(self) -> None:
        super().setUp()
        self.pem = make_certificate(self.directory / "both.pem")
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(self.pem)

    def proxy(self, upstream: int, tls: ssl.SSLContext | None = None) -> ForwardProxy:
        proxy = self.enterContext(ForwardProxy(upstream, tls))
        self.addCleanup(proxy.shutdown)
        return proxy

    def client(self, url: str, **variables: str) -> holdfast.Client:
        with mock.patch.dict(os.environ, variables | {"SSL_CERT_FILE": str(self.pem)}, clear=True):
            return self.enterContext(holdfast.Client(url, authority=self.pem))

    def test_a_node_with_or_without_tls_is_reached_through_a_proxy_with_or_without_tls(self) -> None:
        value = os.urandom(300_000)
        for scheme, options in ("http", []), ("https", ["--http-certificate", self.pem, "--http-key", self.pem]):
            port = free_port()
            words = [PROGRAMS / "holdfast-node", scheme, "--listen", f"127.0.0.1:{port}", "--deployment", "us,eu"]
            node = subprocess.Popen([*words, *options], cwd=self.directory, stderr=subprocess.DEVNULL)
            self.addCleanup(self.enterContext(node).kill)
            url = f"{scheme}://127.0.0.1:{port}"
            self.client(url).primary()
            for variable, tls in (f"{scheme}_proxy", None), ("ALL_PROXY", self.tls):
                proxy = self.proxy(port, tls)
                client = self.client(url, **{variable: proxy.url})
                client.append("eu", holdfast.put("k", value))
                batch = client.read("eu")
                self.assertTrue([each.value for each in batch] == [value] and batch.acknowledge())
                target = f"POST {url}/append" if scheme == "http" else f"CONNECT 127.0.0.1:{port} "
                self.assertRegex(proxy.heads[0], f"(?s)^{target}.*Proxy-Authorization: Basic dXNlcjpwQHNz")

    def test_no_proxy_names_domains_addresses_and_ranges(self) -> None:
        """A client refuses a SOCKS proxy when it is created, which shows whether it would use the proxy."""
        for url, excluding, other in [
            ("http://r1.example.com:7001", "example.com .example.com *.example.com R1.example.com:7001", "ample.com"),
            ("http://r1.example.com:7001", "http://example.com *", "example.com:7002 https://example.com 10.0.0.0/8"),
            ("https://10.1.2.3", "10.1.2.3 10.0.0.0/8 10.1.2.3:443", "10.1.2.30 11.0.0.0/8 fd00::/8"),
            ("http://[fd00::7]:7001", "fd00::7 [fd00::7] fd00::/8 [fd00::7]:7001", "fd00::8 fe80::/10 [broken"),
        ]:
            variables = {"ALL_PROXY": "socks5://user:secret@127.0.0.1:1"}
            for entry in excluding.split():
                self.client(url, NO_PROXY=f"localhost, fe80::/10,{entry},", **variables)
            with self.assertRaisesRegex(ValueError, "NO_PROXY") as raised:
                self.client(url, no_proxy=other.replace(" ", ","), **variables)
            self.assertNotIn("secret", str(raised.exception))
