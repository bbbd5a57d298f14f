"""Start, await and stop an API server's processes. They never outlive the tests."""

from __future__ import annotations

import base64
import contextlib
import json
import secrets
import signal
import socket
import ssl
import subprocess
import time
import urllib.request
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from netqos.rig.processes import tool_environment
from testbed.apiserver.programs import Programs
from testbed.faults.certificates import write_private_key

START_TIMEOUT_S = 120.0
STOP_TIMEOUT_S = 20.0

# Each watch cache costs CPU time at the start, and for every progress notification from etcd. netqos watches none
# of these resources.
_UNCACHED = {
    "": "endpoints persistentvolumeclaims persistentvolumes podtemplates resourcequotas serviceaccounts services",
    ".admissionregistration.k8s.io": "validatingadmissionpolicies validatingadmissionpolicybindings",
    ".apiregistration.k8s.io": "apiservices",
    ".certificates.k8s.io": "certificatesigningrequests",
    ".discovery.k8s.io": "endpointslices",
    ".flowcontrol.apiserver.k8s.io": "flowschemas prioritylevelconfigurations",
    ".networking.k8s.io": "ingressclasses ingresses ipaddresses networkpolicies servicecidrs",
    ".node.k8s.io": "runtimeclasses",
    ".rbac.authorization.k8s.io": "clusterrolebindings clusterroles rolebindings roles",
    ".resource.k8s.io": "deviceclasses resourceclaims resourceclaimtemplates resourceslices",
    ".storage.k8s.io": (
        "csidrivers csinodes csistoragecapacities storageclasses volumeattachments volumeattributesclasses"
    ),
}


def without_watch_cache(*more: str) -> str:
    """Return the flag that turns off the watch cache of the unused resources, and of `more`."""
    unused = [name + group for group, names in _UNCACHED.items() for name in names.split()]
    return "--watch-cache-sizes=" + ",".join(f"{name}#0" for name in (*unused, *more))


class ServerFailed(Exception):
    """The server exited or did not become ready. The message includes the end of its log."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Access:
    """A running server's address and administrator credentials (group system:masters)."""

    url: str
    ca_file: Path
    token: str
    etcd_url: str
    kubeconfig: Path


class Ports:
    """Three loopback ports, reserved until `release` so that no other socket gets one while the server restarts.

    Each is bound with SO_REUSEADDR and does not listen. etcd and kube-apiserver set that option too, so they can.
    """

    def __init__(self) -> None:
        self._sockets = [socket.socket() for _ in range(3)]
        for sock in self._sockets:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind(("127.0.0.1", 0))
        self.api, self.etcd, self.etcd_peer = (sock.getsockname()[1] for sock in self._sockets)

    def release(self) -> None:
        for sock in self._sockets:
            sock.close()


def end(processes: Sequence[subprocess.Popen[bytes]], number: int) -> None:
    """Signal each process after the previous one has exited. Frozen processes are resumed first."""
    for process in processes:
        process.send_signal(signal.SIGCONT)
    for process in processes:
        process.send_signal(number)
        try:
            process.wait(timeout=STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def start_program(command: Sequence[str], log: Path) -> subprocess.Popen[bytes]:
    """Start a program that the kernel kills when this process exits. Its output is appended to `log`."""
    tied = ["setpriv", "--pdeathsig", "KILL", *command]
    with log.open("ab") as file:
        return subprocess.Popen(
            tied, stdin=subprocess.DEVNULL, stdout=file, stderr=file, env=tool_environment()
        )


def _failure(what: str, log: Path) -> ServerFailed:
    lines = log.read_text(encoding="utf-8", errors="replace").splitlines()[-15:]
    return ServerFailed("\n".join([f"{what}; its log ends with", *lines]))


class Launched:
    """A running etcd and kube-apiserver. `processes` lists them in the order in which they are stopped."""

    def __init__(self, programs: Programs, folder: Path, ports: Ports, flags: Sequence[str]) -> None:
        """Start both on a new or used folder and wait until the server is ready, or raise `ServerFailed`."""
        folder.mkdir(parents=True, exist_ok=True)
        self._log = folder.with_name(f"{folder.name}.log")
        token = _written_once(folder / "admin-token", secrets.token_hex(16))
        _written_once(folder / "tokens.csv", f'{token},admin,admin,"system:masters"\n')
        if not (folder / "sa.key").exists():
            write_private_key(folder / "sa.key")
        self.access = Access(
            url=f"https://127.0.0.1:{ports.api}",
            ca_file=folder / "certs/apiserver.crt",
            token=token,
            etcd_url=f"http://127.0.0.1:{ports.etcd}",
            kubeconfig=folder / "kubeconfig",
        )
        self.processes = [
            start_program(self._etcd_command(programs.etcd, folder, ports.etcd_peer), self._log)
        ]
        try:
            self._retry(self._advance_revision)
            self.processes.insert(
                0, start_program(self._server_command(programs.apiserver, folder, flags), self._log)
            )
            self._retry(self._check_ready)
        except BaseException:
            end(self.processes, signal.SIGKILL)
            raise
        write_kubeconfig(self.access.kubeconfig, self.access.url, self.access.ca_file, token=token)

    def _etcd_command(self, program: Path, folder: Path, peer_port: int) -> list[str]:
        client = self.access.etcd_url
        peer = f"http://127.0.0.1:{peer_port}"
        return [
            str(program),
            f"--data-dir={folder / 'etcd'}",
            f"--listen-client-urls={client}",
            f"--advertise-client-urls={client}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=default={peer}",
            "--unsafe-no-fsync",
            "--logger=zap",
            "--log-level=error",
            # Without it a quiet resource gets no bookmark, and a list at the store's version waits for 3 s.
            "--experimental-watch-progress-notify-interval=1s",
        ]

    def _server_command(self, program: Path, folder: Path, flags: Sequence[str]) -> list[str]:
        defaults = [
            f"--etcd-servers={self.access.etcd_url}",
            f"--secure-port={self.access.url.rpartition(':')[2]}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.0.0.0/24",
            f"--cert-dir={folder / 'certs'}",
            f"--token-auth-file={folder / 'tokens.csv'}",
            "--authorization-mode=Node,RBAC",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={folder / 'sa.key'}",
            f"--service-account-signing-key-file={folder / 'sa.key'}",
            "--disable-admission-plugins=ServiceAccount",
            "--allow-privileged",
            "--shutdown-watch-termination-grace-period=1s",
            without_watch_cache(),
        ]
        given = {flag.partition("=")[0] for flag in flags}
        return [str(program), *(flag for flag in defaults if flag.partition("=")[0] not in given), *flags]

    def _advance_revision(self) -> None:
        """Write to etcd, so that every resource version from before this start is older than the watch cache."""
        body = json.dumps({"key": base64.b64encode(b"/started").decode()}).encode()
        urllib.request.urlopen(f"{self.access.etcd_url}/v3/kv/put", body, timeout=5).close()

    def _check_ready(self) -> None:
        context = ssl.create_default_context(cafile=str(self.access.ca_file))
        urllib.request.urlopen(f"{self.access.url}/readyz", timeout=1, context=context).close()

    def _retry(self, request: Callable[[], None]) -> None:
        end_s = time.monotonic() + START_TIMEOUT_S
        while time.monotonic() < end_s:
            for process in self.processes:
                if process.poll() is not None:
                    raise _failure("etcd or kube-apiserver ended", self._log)
            with contextlib.suppress(OSError):
                request()
                return
            time.sleep(0.2)  # each attempt costs the server a TLS handshake
        raise _failure(f"not ready after {START_TIMEOUT_S:.0f} s", self._log)


def write_kubeconfig(
    path: Path, url: str, ca_file: Path, *, token: str | None = None, **user: object
) -> Path:
    """Write a kubeconfig; `user` gives other keys of its user, such as tokenFile."""
    document = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "test",
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "clusters": [{"name": "test", "cluster": {"server": url, "certificate-authority": str(ca_file)}}],
        "users": [{"name": "test", "user": user if token is None else {"token": token, **user}}],
    }
    fresh = path.with_name(f"{path.name}.new")
    fresh.write_text(json.dumps(document), encoding="utf-8")
    fresh.chmod(0o600)
    return fresh.replace(path)


def _written_once(path: Path, text: str) -> str:
    """Return a file's text, writing the file first if it is missing, so that keys survive a restart."""
    if not path.exists():
        path.write_text(text, encoding="utf-8")
        path.chmod(0o600)
    return path.read_text(encoding="utf-8")
