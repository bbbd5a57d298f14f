"""Detect traffic that bypasses shaping, from kernel counters that are read every two seconds.

There are four signs:

- HTB sent packets directly, past every class.
- Packets with a pod's address had no class (`unclassified`).
- The leaf for unknown traffic counted more than the IP stack sent without a class.
- A tree's counters disagree with its device's (`tree_check`). For ingress only a surplus in the
  tree counts: the tree does not see packets that the node receives for itself or drops, but it cannot carry more than
  arrived.

Watching an uplink for unclassified packets adds 3% to the cost of a small packet. So an uplink is watched only while
its leaf for unknown traffic counts packets.

For the last two signs, the counters must differ by more than 2% twice in a row.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Final

from netqos.engine import counter_check
from netqos.engine.counter_check import CounterCheck, Gap, Reading
from netqos.engine.debounce import Debounce, Streak
from netqos.linux.netlink import NetlinkSocket, RequestFailed
from netqos.linux.network.topology import members_by_bond
from netqos.linux.traffic_control.tc import Counters
from netqos.model.health import Finding, error, info, warning
from netqos.model.levels import Direction
from netqos_tc.diagnostics.tree_check import TreeCheck
from netqos_tc.diagnostics.unclassified import UnclassifiedCount, UnclassifiedPods, Watch, pods_by_address
from netqos_tc.kernel.reader import Inventory, Reader
from netqos_tc.kernel.tc import htb
from netqos_tc.model import handles
from netqos_tc.model.describe import at_least
from netqos_tc.model.observed import TcObserved
from netqos_tc.plan.desired import PlanScope

CODE: Final = "direct-packets"
SHOWN_S: Final = 60.0
"""How long the finding for direct packets stays after the last such packet."""
_DEBOUNCE: Final = Debounce(clear_s=SHOWN_S)

POLL_S: Final = 2.0
SUSPECT_PACKETS: Final = 10
"""A device is watched once its leaf for unknown traffic counts this many packets between two polls."""

WATCHED_S: Final = 30.0
"""How long the device then stays watched."""

INGRESS_CYCLE_POLLS: Final = 12
INGRESS_WATCHED_POLLS: Final = 3
"""Ingress is also watched unconditionally, for this many polls of each cycle."""

_OVERLAY_BYTES: Final = 70  # VXLAN over IPv6

MIN_REDIRECTED_BYTES: Final = 20_000
"""The bytes that the leaf for unknown traffic must count before a window is judged."""


class BypassDetector:
    """Combines all checks into the backend's findings."""

    def __init__(self, reader: Reader, checks: CounterChecks, monotonic: Callable[[], float]) -> None:
        """`stop` also stops `checks`."""
        self._reader = reader
        self._checks = checks
        self._monotonic = monotonic
        self._direct = DirectPackets()
        self._reported: tuple[Finding, ...] = ()

    def findings(self, inventory: Inventory) -> tuple[Finding, ...]:
        """Return the findings for a new observation."""
        names = {ifindex: link.name for ifindex, link in inventory.links.items()}
        self._reported = self._direct.findings(inventory.direct_packets, names, self._monotonic())
        return (*self._reported, *self._checks.findings())

    async def has_changed(self, observed: TcObserved, scope: PlanScope) -> bool:
        """Poll the counters if that is due, and return whether the findings have changed."""
        if not self._checks.is_due:
            return False
        # A tunnel's tree is left out: the device counts other bytes than its qdisc, and has no Ethernet header.
        trees = {ifindex: name for ifindex, name in observed.names.items() if ifindex not in scope.tunnels}
        has_changed = await self._checks.poll(
            trees,
            scope.uplinks,
            members_by_bond(observed.devices),
            lambda direction: pods_by_address(observed.elements, scope.names, direction),
        )
        counts = {
            ifindex: htb.read_direct_packets(root.options)
            for ifindex in observed.names
            if (root := await self._reader.managed_root(ifindex)) is not None
        }
        return (
            self._direct.findings(counts, observed.names, self._monotonic()) != self._reported or has_changed
        )

    def reset(self, devices: Iterable[int]) -> None:
        """Forget the counters of trees that are being recreated."""
        self._checks.reset(devices)

    def stop(self) -> None:
        """Remove the diagnostic tables from the kernel."""
        self._checks.stop()


class DirectPackets:
    """Tracks packets that HTB sent unshaped, because its default class was missing or a process asked for it."""

    def __init__(self) -> None:
        """Start without a baseline: packets counted before the first call are not reported."""
        self._counts: dict[int, int] = {}
        self._streaks: dict[int, Streak] = {}

    def findings(
        self, counts: Mapping[int, int], names: Mapping[int, str], now_s: float
    ) -> tuple[Finding, ...]:
        """Report each device whose count rose within `SHOWN_S`, with the packets since the finding was raised."""
        increases = {
            ifindex: count - self._counts[ifindex]
            for ifindex, count in counts.items()
            if count > self._counts.get(ifindex, count)
        }
        existing = {ifindex: streak for ifindex, streak in self._streaks.items() if ifindex in counts}
        self._streaks = _DEBOUNCE.step(existing, increases, now_s)
        self._counts = dict(counts)
        return tuple(
            error(
                CODE,
                names[ifindex],
                f"{at_least(streak.total)} packets bypassed every class (direct_packets_stat of the root qdisc)",
                hint="look for a process with CAP_NET_RAW that sends raw frames with the priority "
                f"{handles.text(handles.kind_on(ifindex).root)}0",
            )
            for ifindex, streak in self._streaks.items()
        )


class CounterChecks:
    """Compares class, device and nftables counters in one namespace."""

    def __init__(
        self, route: NetlinkSocket, egress: Watch, inbound: Watch, monotonic: Callable[[], float]
    ) -> None:
        """The caller closes the socket; `stop` ends both watches."""
        self._route = route
        self._egress = egress
        self._inbound = inbound
        self._monotonic = monotonic
        self._polls = 0
        self._polled_s = monotonic()
        self._pods = UnclassifiedPods()
        self._tree_names: Mapping[int, str] = {}
        self._tree_checks: dict[int, TreeCheck] = {}
        self._unknown_accounts: dict[int, tuple[str, CounterCheck]] = {}
        self._unknown_leaves: dict[int, Counters] = {}
        self._suspected_s: dict[int, float] = {}

    @property
    def is_due(self) -> bool:
        """Whether the next poll is due."""
        return self._monotonic() - self._polled_s >= POLL_S

    async def poll(
        self,
        trees: Mapping[int, str],
        receivers: tuple[int, ...],
        bonds: Mapping[int, tuple[int, ...]],
        pod_names: Callable[[Direction], Mapping[str, str]],
    ) -> bool:
        """Read the counters of the devices in `trees`, and return whether the findings have changed.

        `receivers` are the uplinks on which pods receive, and `bonds` gives each bond's members. `pod_names` maps
        addresses to pods, and is called only if packets were unclassified.
        """
        before = self._summary()
        self._polled_s = now_s = self._monotonic()
        self._polls += 1
        uplinks = {ifindex: name for ifindex, name in trees.items() if ifindex != handles.IFB_INDEX}
        await self._update_suspects(trees, now_s)
        self._egress.watch(
            {ifindex: name for ifindex, name in uplinks.items() if ifindex in self._suspected_s}
        )
        self._inbound.watch(dict.fromkeys(receivers, "") if self._should_watch_inbound(trees) else {})
        counts: list[tuple[str, UnclassifiedCount]] = []
        for watch, direction in ((self._egress, Direction.TX), (self._inbound, Direction.RX)):
            if unclassified_counts := await watch.poll():
                names = pod_names(direction)
                counts += [
                    (names[count.address], count) for count in unclassified_counts if count.address in names
                ]
        self._pods.update(counts, now_s)
        self._tree_names = trees
        self._tree_checks = {
            ifindex: self._tree_checks.get(ifindex) or TreeCheck(self._route, ifindex, self._monotonic)
            for ifindex in trees
        }
        await self._poll_trees(receivers, bonds, now_s)
        self._unknown_accounts = {
            ifindex: (name, await self._unknown_account(ifindex, now_s)) for ifindex, name in uplinks.items()
        }
        return self._summary() != before

    def reset(self, devices: Iterable[int]) -> None:
        """Forget the counters of trees that are being recreated, because those restart from zero."""
        for ifindex in devices:
            self._unknown_accounts.pop(ifindex, None)
            self._unknown_leaves.pop(ifindex, None)
            if ifindex in self._tree_checks:
                self._tree_checks[ifindex].reset()

    def findings(self) -> tuple[Finding, ...]:
        """Return the findings as of the last poll."""
        disagreements = [
            _counters_disagree(self._tree_names[ifindex], check.mismatch, is_ifb=ifindex == handles.IFB_INDEX)
            for ifindex, check in sorted(self._tree_checks.items())
            if check.mismatch is not None
        ]
        redirected = [
            _bypassed_the_stack(name, account.told)
            for _ifindex, (name, account) in sorted(self._unknown_accounts.items())
            if account.told is not None
        ]
        problem = self._egress.problem
        unwatched = (_not_watched(str(problem), problem.hint),) if problem is not None else ()
        return (*self._pods.findings(), *redirected, *disagreements, *unwatched)

    def stop(self) -> None:
        """Remove the diagnostic tables from the kernel."""
        self._egress.stop()
        self._inbound.stop()

    def _summary(self) -> frozenset[tuple[str, str] | Finding]:
        """Identify the findings, leaving out the byte counts that change at every poll."""
        return frozenset(
            {*((finding.code, finding.subject) for finding in self.findings()), *self._pods.findings()}
        )

    def _should_watch_inbound(self, trees: Mapping[int, str]) -> bool:
        is_sampled = self._polls % INGRESS_CYCLE_POLLS < INGRESS_WATCHED_POLLS
        return handles.IFB_INDEX in trees and (is_sampled or handles.IFB_INDEX in self._suspected_s)

    async def _update_suspects(self, devices: Iterable[int], now_s: float) -> None:
        leaves: dict[int, Counters] = {}
        for ifindex in devices:
            try:
                leaves[ifindex] = leaf = await self._class_counters(ifindex, handles.UNKNOWN)
            except RequestFailed:  # the device or its tree is gone
                continue
            if leaf.sent_packets - self._unknown_leaves.get(ifindex, leaf).sent_packets >= SUSPECT_PACKETS:
                self._suspected_s[ifindex] = now_s
        self._unknown_leaves = leaves
        self._suspected_s = {
            ifindex: since_s
            for ifindex, since_s in self._suspected_s.items()
            if ifindex in leaves and now_s - since_s < WATCHED_S
        }

    async def _poll_trees(
        self, receivers: tuple[int, ...], bonds: Mapping[int, tuple[int, ...]], now_s: float
    ) -> None:
        for ifindex, check in self._tree_checks.items():
            uplinks = receivers if ifindex == handles.IFB_INDEX else (ifindex,)
            devices = [member for uplink in uplinks for member in bonds.get(uplink) or (uplink,)]
            await check.poll(devices, now_s)

    async def _unknown_account(self, ifindex: int, now_s: float) -> CounterCheck:
        """Check that the leaf for unknown traffic counted no more than the stack sent unclassified.

        The leaf may count less, because ARP and similar frames use the control leaf. Forwarded packets that have passed
        the IFB skip the hook that counts, and may have entered an overlay since.
        """
        _name, account = self._unknown_accounts.get(ifindex, ("", CounterCheck()))
        from_stack = await self._egress.unclassified(ifindex)
        leaf = self._unknown_leaves.get(ifindex)
        if from_stack is None or leaf is None:
            return CounterCheck()
        forwarded = self._unknown_leaves.get(handles.IFB_INDEX, Counters())
        reading = Reading(
            at_s=now_s,
            class_bytes=leaf.sent_bytes,
            class_packets=leaf.sent_packets,
            device_bytes=from_stack[0] + forwarded.sent_bytes + _OVERLAY_BYTES * forwarded.sent_packets,
            device_packets=from_stack[1] + forwarded.sent_packets,
        )
        return counter_check.step(account, reading, is_whole=False, enough_bytes=MIN_REDIRECTED_BYTES)

    async def _class_counters(self, ifindex: int, minor: int) -> Counters:
        return htb.read_counters(await self._route.get(htb.get_class(ifindex, minor)))


def _bypassed_the_stack(name: str, gap: Gap) -> Finding:
    return warning(
        "unclassed-past-the-stack",
        name,
        f"in {gap.span_s:.0f} s the unknown leaf of L1 sent {gap.class_bytes} bytes, of which "
        f"{-gap.unexplained_bytes} bypassed the node's IP stack; nftables cannot classify that traffic, so no "
        "level or limit applies to it",
        hint="look for a filter or eBPF program that redirects packets to this device, with `tc filter show ingress` "
        "on the pods' devices and `bpftool net`; beside an eBPF CNI or Open vSwitch, use the ebpf backend",
    )


def _counters_disagree(name: str, gap: Gap, *, is_ifb: bool) -> Finding:
    if is_ifb:
        hint = "look for another uplink and add it to `node.uplinks`, or for an unmanaged container that sends to pods"
    elif gap.share > 0:
        hint = "look for a program that bypasses the qdisc (PACKET_QDISC_BYPASS, XDP) with `ss -0 -p` and `bpftool net`"
    else:
        hint = "check whether the driver drops packets or counts differently, with `ethtool -S` and `ip -s -s link`"
    return warning(
        "counters-disagree",
        name,
        f"in {gap.span_s:.0f} s {'the uplinks received' if is_ifb else 'the device sent'} {gap.device_bytes} bytes and "
        f"its classes counted {gap.class_bytes}: {abs(gap.share):.1%} {'more' if gap.share > 0 else 'less'} "
        "than headers explain (allowed: 2%)",
        hint=hint,
    )


def _not_watched(problem: str, hint: str) -> Finding:
    return info(
        "claims-not-watched",
        "backend tc",
        f"cannot detect pod packets that leave unclassified: {problem}",
        hint=hint or "use a kernel with CONFIG_NETFILTER_EGRESS (Linux 5.16 or newer)",
    )
