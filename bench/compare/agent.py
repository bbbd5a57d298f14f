"""The comparison's adapters for netqosd with the tc and the ebpf backend."""

from __future__ import annotations

from contextlib import ExitStack

from bench.compare.surface import Policy, Reading
from bench.harness.options import say
from netqos.errors import Unsupported
from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon, Document, workload
from netqos.rig.node import Rig


class Adapter:
    """One netqosd."""

    name = "netqos"
    how = "netqosd with its tc backend, as installed: only the policy is configured"

    def __init__(self) -> None:
        """Start without a daemon."""
        self._rig: Rig | None = None
        self._daemon: Daemon | None = None

    def start(self, rig: Rig) -> None:
        """Keep the rig."""
        self._rig = rig

    def apply(self, policy: Policy) -> None:
        """Start the daemon with the policy and wait for its first reconcile."""
        assert self._rig is not None
        self._daemon = Daemon(self._rig, config(self._rig, policy))
        self._daemon.start()

    @property
    def pid(self) -> int | None:
        """The daemon's process ID."""
        return None if self._daemon is None else self._daemon.pid

    def reading(self) -> Reading:
        """Read the control loop's statistics from the status API."""
        assert self._daemon is not None
        loop = self._daemon.client.get("/v1/status")["loop"]
        return Reading(writes=loop["writes"], late_p99_ms=1000 * loop["late_p99_s"])

    def stop(self) -> None:
        """Kill the daemon."""
        if self._daemon is not None:
            self._daemon.kill()


class EbpfAdapter(Adapter):
    """One netqosd with the ebpf backend, in the modes that this kernel allows."""

    name = "ebpf"
    how = (
        "netqosd with its ebpf backend: edt for egress and hold for ingress if the kernel has fq; "
        "otherwise police, which promises no guarantees"
    )

    def __init__(self) -> None:
        """Start without a daemon."""
        super().__init__()
        self._mounts = ExitStack()

    def apply(self, policy: Policy) -> None:
        """Start the daemon with the policy, and fail unless its backend works."""
        assert self._rig is not None
        chosen = self._mounts.enter_context(backend_sections("ebpf"))
        self._daemon = Daemon(self._rig, {**config(self._rig, policy), **chosen})
        backend = self._daemon.start()["backends"]["ebpf"]
        if backend["state"] != "ok":
            raise Unsupported(
                "; ".join(finding["message"] for finding in backend["findings"]), subject=self.name
            )
        say(f"compare: {self.name}: egress {backend['modes']['tx']}, ingress {backend['modes']['rx']}")

    def stop(self) -> None:
        """Kill the daemon and remove its pins."""
        super().stop()
        self._mounts.close()


def config(rig: Rig, policy: Policy) -> Document:
    """Build the daemon's configuration for a policy."""
    levels = {
        level.name.lower(): {
            f"{direction.value}{suffix}": str(bps)
            for direction in Direction
            for suffix, bps in (
                ("Min", policy.bands[direction][level].guarantee_bps),
                ("Max", policy.bands[direction][level].ceiling_bps),
            )
        }
        for level in (Level.L1, Level.L2)
    }
    node: Document = {
        "bandwidth": {direction.value: str(policy.totals_bps[direction]) for direction in Direction}
    }
    if policy.host_ingress is not None:
        node["hostIngress"] = policy.host_ingress.name.lower()
    others = [
        workload(
            rig,
            name,
            pod.level,
            limits={direction.pod_word: str(bps) for direction, bps in pod.limits_bps.items()},
        )
        for name, pod in policy.other_pods.items()
    ]
    return {
        "node": node,
        "policy": {"enable": True, "levels": levels},
        "workloads": [workload(rig, name, level) for name, level in policy.pods.items()] + others,
    }
