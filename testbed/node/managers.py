"""kube-controller-manager and kube-scheduler, as services on a node's machine.

They create and bind DaemonSet and Job pods, and give each namespace its default ServiceAccount and the API server's
CA certificate. By default, only the controllers in CONTROLLERS run.
"""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from pathlib import Path

from testbed.apiserver.launch import Access
from testbed.conda.programs import program
from testbed.node.machine import Machine
from testbed.node.runtime import Service

CONTROLLERS = (
    "daemonset-controller",
    "garbage-collector-controller",
    "job-controller",
    "root-ca-certificate-publisher-controller",
    "serviceaccount-controller",
)
_MANAGER_PORT = 10257
_SCHEDULER_PORT = 10259


class Managers:
    """Both services on one machine."""

    def __init__(self, machine: Machine, access: Access, more: Sequence[str] = ()) -> None:
        """Prepare the services without starting them. `more` names further controllers."""
        folder = machine.folder / "managers"
        folder.mkdir()
        authority = Path(shutil.copy(access.ca_file, folder / "ca.crt"))
        common = [f"--kubeconfig={access.kubeconfig}", "--leader-elect=false", "--bind-address=127.0.0.1"]
        delegated = [
            f"--{what}-kubeconfig={access.kubeconfig}" for what in ("authentication", "authorization")
        ]
        manager = [
            str(program("kube-controller-manager")),
            *common,
            *delegated,
            f"--secure-port={_MANAGER_PORT}",
        ]
        manager += [f"--controllers={','.join((*CONTROLLERS, *more))}", f"--root-ca-file={authority}"]
        scheduler = [str(program("kube-scheduler")), *common, *delegated, f"--secure-port={_SCHEDULER_PORT}"]
        self._services = (
            Service(machine, "kube-controller-manager", manager, lambda: _is_healthy(machine, _MANAGER_PORT)),
            Service(machine, "kube-scheduler", scheduler, lambda: _is_healthy(machine, _SCHEDULER_PORT)),
        )

    def start(self) -> None:
        """Start both services and wait until they are healthy."""
        for service in self._services:
            service.start()

    def stop(self) -> None:
        """Stop both services."""
        for service in self._services:
            service.process.stop()


def _is_healthy(machine: Machine, port: int) -> bool:
    ask = ["busybox", "wget", "-q", "--no-check-certificate", "-O", "/dev/null"]
    return machine.run([*ask, f"https://127.0.0.1:{port}/healthz"], check=False).returncode == 0
