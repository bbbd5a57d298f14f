"""Warn of a process that carries a tunnel and has an ingress class, because the pods' ingress is then charged twice.

The kernel does not tell which process has a tun device open. Leaving all UDP of the host unshaped would lift other
workloads' limits, so the carrier is recognised by its rate, and only reported.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from netqos.engine.debounce import Debounce, Streak
from netqos.model.desired import DesiredState
from netqos.model.health import Finding, warning
from netqos.model.host_ingress import DOWNLOADS_UID, is_shaped
from netqos.model.ids import PodUid
from netqos.model.levels import Direction
from netqos.runtime.monitors.base import Monitor, Sources
from netqos.status.rates.reading import Reading

INTERVAL_S: Final = 4.0
MIN_BYTES: Final = 250_000
MAX_OVERHEAD: Final = 1.25
"""A carrier receives the tunnel's bytes plus their outer headers."""
_DEBOUNCE: Final = Debounce(raise_hits=3, clear_s=600.0)


class TunnelCarrierMonitor(Monitor):
    """Compares what each tun device receives with the classes of the host's workloads and downloads."""

    def reset(self) -> None:
        """Forget the readings."""
        self.findings = ()
        self._last: Reading | None = None
        self._streaks: dict[tuple[str, PodUid], Streak] = {}

    async def check(self, sources: Sources) -> float:
        """Take a reading, if the node has a tun device and ingress levels."""
        composition = sources.reconciler.enforced_composition
        desired = composition.desired if composition is not None else None
        if desired is None or desired.directions.rx.levels is None or not _tun_devices(desired):
            self.reset()
            return INTERVAL_S
        last = self._last
        now = await sources.counters.get(INTERVAL_S / 2, with_devices=True)
        self._last = now
        if last is not None and now is not None:
            self._streaks = _DEBOUNCE.step(
                self._streaks, dict.fromkeys(_carriers(desired, last, now), 1), now.at_s
            )
            names = {DOWNLOADS_UID: ""} | {pod.uid: pod.name for pod in desired.pods}
            self.findings = tuple(
                _finding(tunnel, names[uid])
                for (tunnel, uid), streak in self._streaks.items()
                if streak.is_raised and uid in names and _has_class(uid, desired)
            )
        return INTERVAL_S


def _tun_devices(desired: DesiredState) -> dict[int, str]:
    return {tunnel.index: tunnel.name for tunnel in desired.tunnels if tunnel.kind == "tun"}


def _has_class(uid: PodUid, desired: DesiredState) -> bool:
    if uid == DOWNLOADS_UID:
        return desired.host_ingress is not None
    return any(pod.uid == uid and is_shaped(pod, desired) for pod in desired.pods)


def _carriers(desired: DesiredState, last: Reading, now: Reading) -> Iterator[tuple[str, PodUid]]:
    if last.devices is None or now.devices is None:
        return
    received = {
        uid: more.sent_bytes
        for (uid, direction), more in now.since(last).items()
        if direction is Direction.RX
    }
    pod_bytes = sum(received.get(pod.uid, 0) for pod in desired.pods if not pod.host_network)
    for index, name in _tun_devices(desired).items():
        if index not in now.devices.traffic:
            continue
        tunnel_bytes, _packets = now.devices.since(last.devices.traffic, [index], is_sent=False)
        if tunnel_bytes >= MIN_BYTES and 2 * pod_bytes >= tunnel_bytes:
            yield from (
                (name, uid)
                for uid, count in received.items()
                if tunnel_bytes / MAX_OVERHEAD <= count <= tunnel_bytes * MAX_OVERHEAD
                and _has_class(uid, desired)
            )


def _finding(tunnel: str, workload: str) -> Finding:
    """An empty `workload` stands for the host's downloads."""
    carrier = f"the host-network workload {workload}" if workload else "a download of the host"
    return warning(
        "counters-disagree",
        tunnel,
        f"{carrier} seems to carry this tunnel, so the pods' ingress through it is charged twice: before and after it",
        hint="put that process into L0 without an ingress limit, by its pod's level or under `workloads`; its ingress "
        "is then charged only to the pods",
    )
