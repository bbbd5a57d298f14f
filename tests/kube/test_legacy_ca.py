"""Python 3.13, as in the image, accepts a cluster CA without key usage and key identifiers, and nothing worse."""

from __future__ import annotations

import ssl
import subprocess
import sysconfig
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from netqos.rig.processes import run_tool
from testbed.apiserver.launch import write_kubeconfig
from testbed.environment import ROOT

PRELUDE = """
import runpy, sys
sys.path += sys.argv[3:]  # after its own packages: compiled ones must be built for 3.13
from pathlib import Path
from netqos.kube import client, credentials
url, folder = sys.argv[1], Path(sys.argv[2])
"""
CLIENTS = {
    "service account": "credentials.SERVICE_ACCOUNT = folder; client.Connection().request('GET', '/').read_all()",
    # The daemon on a host, and `netqosctl slo apply`.
    "kubeconfig": "client.Connection(folder / 'kubeconfig').request('GET', '/').read_all()",
    "cleanup job": f"runpy.run_path({str(ROOT / 'daemonset/chart/cleanup.py')!r})['call']('GET')",
}
KUBELET = "client.loopback_get(url, {}).read_all()"
PYTHON_DEFAULT = "import urllib3; urllib3.PoolManager(ca_certs=str(folder / 'ca.crt')).request('GET', url)"
NO_IDENTIFIERS = "subjectKeyIdentifier=none\nauthorityKeyIdentifier=none\n"

clients = pytest.mark.parametrize("code", CLIENTS.values(), ids=CLIENTS)


def issue(folder, name, extensions, issuer=None):
    key, request, config, certificate = (folder / f"{name}.{end}" for end in ("key", "csr", "ext", "crt"))
    config.write_text(f"{extensions}\n{NO_IDENTIFIERS}")
    new_key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-keyout", str(key)]
    run_tool(["openssl", "req", *new_key, "-subj", f"/CN={name}", "-out", str(request)])
    signer = ["-signkey", str(key)]
    if issuer is not None:
        signer = ["-CA", str(folder / f"{issuer}.crt"), "-CAkey", str(folder / f"{issuer}.key")]
    files = ["-in", str(request), "-extfile", str(config), "-out", str(certificate)]
    run_tool(["openssl", "x509", "-req", "-days", "2", *signer, *files])
    return certificate, key


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"{}")

    def log_message(self, *_):
        pass


@contextmanager
def serving(folder, issuer, address):
    for name in {"ca", issuer}:
        issue(folder, name, "basicConstraints=critical,CA:true")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*issue(folder, "server", f"subjectAltName=IP:{address}", issuer))
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield server.server_port
        finally:
            server.shutdown()
            thread.join()


@pytest.fixture
def attempt(upstream_programs, tmp_path):
    """Run a client on Python 3.13 against a new server; return its error output, empty after success."""

    def run(code, *, issuer="ca", address="127.0.0.1"):
        with serving(tmp_path, issuer, address) as port:
            url = f"https://127.0.0.1:{port}"
            (tmp_path / "token").write_text("token")
            write_kubeconfig(tmp_path / "kubeconfig", url, tmp_path / "ca.crt", token="token")
            environment = {
                "KUBERNETES_SERVICE_HOST": "127.0.0.1",
                "KUBERNETES_SERVICE_PORT": str(port),
                "ACCOUNT_FOLDER": str(tmp_path),
                "NAMESPACE": "netqos",
            }
            packages = [ROOT / "agent", sysconfig.get_path("purelib")]
            command = [upstream_programs["python3.13"], "-c", PRELUDE + code, url, tmp_path, *packages]
            done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        return (done.stderr or "failed") if done.returncode else ""

    return run


def test_python_rejects_this_ca_by_default(attempt):
    assert "Missing Authority Key Identifier" in attempt(PYTHON_DEFAULT)


@clients
def test_the_ca_is_accepted(attempt, code):
    assert attempt(code) == ""


def test_the_kubelet_is_reached(attempt):
    assert attempt(KUBELET) == ""


@clients
def test_another_ca_is_rejected(attempt, code):
    assert "unable to get local issuer certificate" in attempt(code, issuer="other")


@clients
def test_another_host_name_is_rejected(attempt, code):
    assert "IP address mismatch" in attempt(code, address="127.0.0.2")
