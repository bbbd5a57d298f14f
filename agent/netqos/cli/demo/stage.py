"""Set up the demo's node: a rig with the scenario's pods, running the real netqosd."""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from netqos.cli.demo.scenario import PODS
from netqos.errors import NetqosError, Unsupported
from netqos.model.ids import workload_uid
from netqos.model.levels import Direction, Level
from netqos.model.quantities import format_bandwidth
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import DEADLINE_S, Daemon, StatusClient, workload
from netqos.rig.node import Rig
from netqos.rig.processes import tool_environment

_TOOLS = {
    "ip": "iproute2",
    "tc": "iproute2",
    "nft": "nftables",
    "iperf3": "iperf3",
    "unshare": "util-linux",
    "nsenter": "util-linux",
}
_LIMIT_FOR = "15m"
"""Longer than the longest phase."""


def missing_tools() -> dict[str, str]:
    """Return the required programs that are missing, each with its Debian package."""
    path = tool_environment()["PATH"]
    return {tool: package for tool, package in _TOOLS.items() if shutil.which(tool, path=path) is None}


def require_tools(*, needs_iperf3: bool = True) -> None:
    """Raise `Unsupported`, naming every missing program. Only the benchmarks need iperf3."""
    missing = missing_tools()
    if not needs_iperf3:
        missing.pop("iperf3", None)
    if missing:
        packages = " ".join(sorted(set(missing.values())))
        raise Unsupported(
            f"these programs are missing: {', '.join(missing)}", hint=f"on Debian: apt-get install {packages}"
        )


class DaemonNode:
    """A node whose uplink netqosd shapes."""

    def __init__(self, daemon: Daemon) -> None:
        """Wrap a daemon that is running and ready."""
        self._daemon = daemon
        # On a busy machine, applying an override can outlast the default timeout.
        self._client = StatusClient(daemon.paths.socket, timeout_s=DEADLINE_S)

    def limit(self, pod: str, direction: Direction, bps: int) -> None:
        """Set an override, as `netqosctl limit` does. It is active when this returns."""
        body = {direction.pod_word: format_bandwidth(bps), "ttl": _LIMIT_FOR, "reason": "demo"}
        self._client.put(f"/v1/overrides/{workload_uid(pod)}", body)

    def remove_limit(self, pod: str) -> None:
        """Delete the pod's override."""
        self._client.request("DELETE", f"/v1/overrides/{workload_uid(pod)}")

    @property
    def not_enforced(self) -> Mapping[Direction, str]:
        """The directions without guarantees on this host, each with the reason."""
        directions = self._client.get("/v1/status")["directions"]
        return {
            direction: directions[direction.value]["not_enforced"]
            for direction in Direction
            if directions[direction.value]["not_enforced"]
        }

    @property
    def modes(self) -> Mapping[Direction, str]:
        """The mode of each direction, if the backend has modes and works."""
        backends = self._client.get("/v1/status")["backends"].values()
        working = (backend["modes"] for backend in backends if backend["state"] == "ok")
        return {Direction(direction): mode for modes in working for direction, mode in modes.items()}

    def check(self) -> None:
        """Raise, quoting the end of its log, if the daemon has exited."""
        self._daemon.check()


@contextmanager
def build_stage(sections: Mapping[str, Any], backend: str = "tc") -> Iterator[tuple[Rig, DaemonNode]]:
    """Build the rig and start netqosd with these configuration sections; remove both on exit."""
    with Rig(pods=tuple(PODS)) as rig, run_daemon(rig, PODS, sections, backend) as node:
        yield rig, node


@contextmanager
def run_daemon(
    rig: Rig, levels: Mapping[str, Level], sections: Mapping[str, Any], backend: str
) -> Iterator[DaemonNode]:
    """Shape the rig's pods in these levels for the block. Raises `Unsupported` if netqosd can shape nothing."""
    with backend_sections(backend) as chosen:
        workloads = [workload(rig, name, level) for name, level in levels.items()]
        daemon = Daemon(rig, {**sections, **chosen, "workloads": workloads, "onExit": "restore"})
        daemon.spawn()
        try:
            status = daemon.wait_ready()
            node = DaemonNode(daemon)
            if len(node.not_enforced) == len(Direction) and not node.modes:
                raise _not_enforced(status, backend)
            yield node
            daemon.stop(timeout_s=DEADLINE_S)
        finally:
            daemon.kill()  # also after an error, it must end before its bpffs is removed


def _not_enforced(status: Mapping[str, Any], name: str) -> NetqosError:
    findings = [
        *status["findings"],
        *(finding for backend in status["backends"].values() for finding in backend["findings"]),
    ]
    reasons = (
        "; ".join(f"{finding['subject']}: {finding['message']}" for finding in findings) or "no reason given"
    )
    root = "; the ebpf backend needs real root, so try sudo" if name == "ebpf" else ""
    return Unsupported(
        f"netqosd runs, but cannot shape here: {reasons}",
        hint=f"netqosctl doctor shows what is missing{root}",
    )
