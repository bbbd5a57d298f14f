"""Enforcers without an agent: no QoS, tuned HTB, naive HTB, and the CNI bandwidth plugin's per-pod limits."""

from __future__ import annotations

from collections.abc import Mapping

from bench.compare.surface import KernelOnly, Policy
from netqos.model.desired import Band
from netqos.model.levels import Direction, Level, PerLevel
from netqos.rig.node import Rig
from testbed.namespaces.static_shapers import (
    batch,
    classify,
    direct_device,
    install_on_uplink,
    install_plain,
    install_static,
)

_LEVEL_CLASS = {Level.L0: "1:10", Level.L1: "1:11", Level.L2: "1:12"}
_BURST_S = 0.01


class Nothing(KernelOnly):
    """A node without network QoS."""

    name = "nothing"
    how = "one class at the link capacity with a 1000-packet FIFO in each direction, without levels"

    def apply(self, policy: Policy) -> None:
        """Build the bottleneck."""
        install_bottleneck(self.rig, policy)


class StaticTree(KernelOnly):
    """The tree that netqos builds, without netqos."""

    name = "static HTB"
    how = (
        "HTB with the guarantees, the ceilings and priorities, one leaf per pod with a queue of 20 ms of its level's "
        "guarantee in bytes; never adjusted"
    )

    def apply(self, policy: Policy) -> None:
        """Build both trees."""
        for direction in Direction:
            install_static(
                self.rig,
                policy.pods,
                total_bps=policy.totals_bps[direction],
                bands=policy.bands[direction],
                direction=direction,
            )


class UplinkTree(KernelOnly):
    """The static tree, rebuilt by hand to cover traffic that passes no veth pair."""

    name = "uplink HTB"
    how = (
        "static HTB with an IFB for all of the uplink's ingress, and u32 filters by address; the host has one "
        "address, so all its ingress shares a leaf in L1"
    )

    def apply(self, policy: Policy) -> None:
        """Build both trees, with a leaf for every pod that has its own address."""
        rig = self.rig
        for direction in Direction:
            leaves: dict[str, tuple[Level, int | None]] = {
                rig.pod(name).address: (level, None) for name, level in policy.pods.items()
            }
            for name, pod in policy.other_pods.items():
                if name in rig.pods:
                    leaves[rig.pod(name).address] = (pod.level, pod.limits_bps.get(direction))
            if direction is Direction.TX:
                leaves[rig.node.address] = (Level.L0, None)
            total_bps = policy.totals_bps[direction]
            bands = policy.bands[direction]
            install_on_uplink(rig, leaves, total_bps=total_bps, bands=bands, direction=direction)


class NaiveTree(KernelOnly):
    """HTB as configured after a first reading of the manual page."""

    name = "naive HTB"
    how = "HTB with the guarantees and ceilings, one leaf per level; no priorities, tc's defaults for bursts and queues"

    def apply(self, policy: Policy) -> None:
        """Build both trees. Traffic that belongs to no pod goes to L1."""
        for direction in Direction:
            _build_levels(
                self.rig, direction, policy.bands[direction], total_bps=policy.totals_bps[direction]
            )
            classify_by_level(self.rig, policy.pods, direction)


class PodLimits(KernelOnly):
    """The CNI bandwidth plugin: one TBF per pod and direction, fixed for the pod's lifetime."""

    name = "CNI limits"
    how = (
        "what the bandwidth plugin builds for a pod, with its level's guarantee as its limit and a burst of 10 ms "
        "(runtimes pass 2^31 bits: seconds without a limit): TBF on the pod's device and on an IFB fed from it, "
        "latency 25 ms; the bottleneck as in 'nothing'"
    )

    def apply(self, policy: Policy) -> None:
        """Limit every pod that has a veth pair, as the plugin requires, in both directions."""
        install_bottleneck(self.rig, policy)
        lines: list[str] = []
        for number, (name, level) in enumerate(policy.pods.items()):
            link = self.rig.pod(name).link
            device = f"cni{number}"
            self.rig.node.run(["ip", "link", "add", device, "type", "ifb"])
            self.rig.node.run(["ip", "link", "set", device, "up"])
            redirect = f"u32 match u32 0 0 action mirred egress redirect dev {device}"
            lines += [
                f"filter add dev {link} ingress protocol all prio 1 {redirect}",
                _tbf(link, policy.guarantee_bps(Direction.RX, level)),
                _tbf(device, policy.guarantee_bps(Direction.TX, level)),
            ]
        batch(self.rig, lines)


def install_bottleneck(rig: Rig, policy: Policy) -> None:
    """Install the FIFO bottleneck in both directions."""
    for direction in Direction:
        install_plain(rig, total_bps=policy.totals_bps[direction], direction=direction)


def _build_levels(rig: Rig, direction: Direction, bands: PerLevel[Band], *, total_bps: int) -> None:
    device = direct_device(rig, direction)
    lines = [
        f"qdisc add dev {device} root handle 1: htb default 11",
        f"class add dev {device} parent 1: classid 1:1 htb rate {total_bps}bit",
    ]
    for level, leaf in _LEVEL_CLASS.items():
        rate = bands[level].guarantee_bps
        ceiling = bands[level].ceiling_bps
        lines.append(f"class add dev {device} parent 1:1 classid {leaf} htb rate {rate}bit ceil {ceiling}bit")
    batch(rig, lines)


def level_class(level: Level) -> str:
    """Return a level's classid in these trees."""
    return _LEVEL_CLASS[level]


def classify_by_level(rig: Rig, pods: Mapping[str, Level], direction: Direction) -> None:
    """Send every pod's packets to its level's class."""
    classify(rig, {name: level_class(level) for name, level in pods.items()}, direction=direction)


def _tbf(device: str, bps: int) -> str:
    burst = int(bps / 8 * _BURST_S)
    return f"qdisc add dev {device} root tbf rate {bps}bit burst {burst} latency 25ms"
