"""What shapes the packets towards workloads: the IFB, its tree, and the redirects that lead to it. Pure.

Every device behind which a workload is sends through the IFB; the nft table has told the packets their classes by then.
Never redirected are uplinks, tunnels and loopback, and a device at whose hook somebody would lose something by it.

Behind which devices of the node workloads receive, and what keeps a device from leading to the IFB. Pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.health import Finding, error, info, warning
from netqos.model.ids import TUNNELS
from netqos.model.levels import Direction, Level
from netqos_tc.htb.leaves import Ground, Member
from netqos_tc.htb.placement import Placed
from netqos_tc.htb.rule_classes import chains_of
from netqos_tc.htb.tree import Tree, tree
from netqos_tc.model import handles
from netqos_tc.model.keys import Key, LinkKey, RedirectKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.options import Options
from netqos_tc.model.specs import LinkSpec, RedirectSpec, Spec
from netqos_tc.model.topology import Hook, exits


@dataclass(frozen=True, slots=True, kw_only=True)
class Apart:
    """A workload whose ingress passes no device of its own here: what is in the way, in words.

    `device` is the device by which its packets leave the node, 0 where no route leads to it.
    """

    pod: DesiredPod
    reason: str
    device: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Places:
    """The devices behind which workloads are, with the names of these, and the workloads that are behind none.

    `unsure` are those on a bridge of which some ports are led and some not, and their own is not known.
    """

    devices: Mapping[int, tuple[str, ...]] = field(default_factory=dict)
    apart: tuple[Apart, ...] = ()
    unsure: tuple[Apart, ...] = ()


def places(
    pods: Mapping[int, DesiredPod],
    destinations: Mapping[int, tuple[str, ...]],
    desired: DesiredState,
    observed: TcObserved,
) -> Places:
    """Where workloads are. One that is led to the IFB by some of its addresses only is apart too."""
    uplinks = frozenset(uplink.index for uplink in desired.uplinks)
    behind: dict[int, dict[str, None]] = {}
    apart: list[Apart] = []
    unsure: dict[str, Apart] = {}
    for minor, pod in pods.items():
        addresses = destinations.get(minor, ())
        if not addresses:
            apart.append(
                Apart(pod=pod, reason="it receives in the node's own network, where nothing holds it")
            )
        for address in addresses:
            device = observed.routes.device(address) or 0
            reason = _why_not_behind(device, uplinks, observed)
            if not reason:
                ways = exits(device, observed.devices, uplinks=uplinks)
                own = own_ways(addresses, ways, observed)
                reason = _why_not_led(own, observed)
                for one in ways:
                    behind.setdefault(one, {})
                for one in own:
                    behind[one][pod.name] = None
                doubt = _doubt(own, observed)
                if doubt and not reason:
                    told = f"{address} is behind {observed.device_name(device)}, {doubt}"
                    unsure.setdefault(pod.name, Apart(pod=pod, reason=told, device=device))
            if reason:
                apart.append(Apart(pod=pod, reason=f"{address} {reason}", device=device))
                break
    for found in apart:
        unsure.pop(found.pod.name, None)
    return Places(
        devices={one: tuple(names) for one, names in behind.items()},
        apart=tuple(apart),
        unsure=tuple(unsure.values()),
    )


def own_ways(addresses: Iterable[str], ways: frozenset[int], observed: TcObserved) -> frozenset[int]:
    """Of the devices by which a workload may be reached those that are known to lead to its addresses, else all."""
    known = frozenset(observed.ports[one] for one in addresses if one in observed.ports)
    return known & ways or ways


def obstacle(hook: Hook) -> str:
    """What of others does not go together with a redirect, "" for nothing."""
    if hook.has_ingress:
        return "it has an `ingress` qdisc of somebody, beside which the kernel allows no clsact"
    if hook.has_block:
        return "its clsact takes the filters at egress from a block that it may share with others"
    if handles.HOOK_PREFERENCE in hook.preferences:
        return f"somebody's filter at its egress has the preference of ours, {handles.HOOK_PREFERENCE}"
    behind = [one for one in hook.preferences if one > handles.HOOK_PREFERENCE]
    if behind:
        return f"the filter {behind[0]} at its egress would no longer meet what is redirected"
    return ""


def _why_not_behind(device: int, uplinks: frozenset[int], observed: TcObserved) -> str:
    """Why no workload is behind a device, "" when one may be."""
    if not device:
        return "is reached by no route of the main table"
    known = observed.devices.get(device)
    name = known.name if known is not None else f"device {device}"
    if device in uplinks:
        return f"is reached by {name}, an uplink, and not through this node's network"
    if known is not None and known.is_loopback:
        return f"is reached by {name}"
    if known is not None and known.kind in TUNNELS:
        return f"is reached by {name}, a tunnel"
    return ""


def _doubt(ways: frozenset[int], observed: TcObserved) -> str:
    """How many of the devices by which a workload may be reached are led, "" where all or none are."""
    led = sum(not obstacle(observed.hooks.get(one, Hook())) for one in ways)
    return f"held at {led} of {len(ways)} ports" if 0 < led < len(ways) else ""


def _why_not_led(ways: frozenset[int], observed: TcObserved) -> str:
    """What keeps all devices by which a workload may be reached from sending to the IFB, "" where one does."""
    if not ways or not all(obstacle(observed.hooks.get(one, Hook())) for one in ways):
        return ""
    return f"is behind {', '.join(map(observed.device_name, sorted(ways)))}, where a redirect cannot go"


CODE: Final = "not-enforced-ingress"


@dataclass(frozen=True, slots=True, kw_only=True)
class Ingress:
    """The objects of the ingress direction, and what cannot be; `tree` None: nothing is there.

    `chains` are the rules of workloads, `behind` has the names of the workloads behind each device.
    """

    tree: Tree | None = None
    specs: Mapping[Key, Spec] = field(default_factory=dict)
    chains: Mapping[Key, Spec] = field(default_factory=dict)
    behind: Mapping[int, tuple[str, ...]] = field(default_factory=dict)
    findings: tuple[Finding, ...] = ()


def is_needed(desired: DesiredState) -> bool:
    """Whether anything is to be shaped on the way in: by level, or of a workload by itself."""
    rx = desired.directions.rx
    is_leveled = rx.levels is not None and rx.total_bps is not None
    return is_leveled or any(pod.is_held(Direction.RX) for pod in desired.pods)


def is_possible(observed: TcObserved) -> bool:
    """Whether name and index of the IFB are free, or ours."""
    return observed.foreign_ifb is None


def lay_out(
    desired: DesiredState,
    observed: TcObserved,
    placed: Placed,
    *,
    options: Options,
    has_tbf: bool,
    is_choosy: bool,
) -> Ingress:
    """All of the ingress direction. A workload that no address leads to has no leaf here."""
    total_bps = desired.directions.rx.total_bps
    ground = Ground(
        ifindex=handles.IFB_INDEX,
        mtu=max(uplink.mtu for uplink in desired.uplinks),
        total_bps=total_bps,
        bands=desired.directions.rx.levels if total_bps is not None else None,
        queue_ms=options.queue_ms,
        codel_ms=options.codel_ms,
        has_tbf=has_tbf,
        is_patient=desired.directions.rx.is_narrowed,
    )
    destinations = placed.destinations
    members = {
        minor: Member(level=pod.level, limit_bps=pod.limits_bps.rx)
        for minor, pod in placed.pods.items()
        if minor in destinations
    }
    ruled = [one for one in placed.ruled if one.leaf in members]
    branches = [one.branches.rx for one in ruled]
    made = tree(ground, members, observed.classes_on(handles.IFB_INDEX), branches)
    found = places(placed.pods, destinations, desired, observed)
    redirects, findings = _redirects(found.devices, observed, is_choosy=is_choosy)
    specs: dict[Key, Spec] = {LinkKey(handles.IFB_INDEX): LinkSpec(), **made.specs, **redirects}
    return Ingress(
        tree=made,
        specs=specs,
        chains=chains_of(ruled, Direction.RX),
        findings=(
            *findings,
            *(_apart_finding(one, desired) for one in found.apart),
            *map(_unsure_finding, found.unsure),
        ),
        behind=found.devices,
    )


def foreign_ifb(observed: TcObserved) -> Finding:
    """The finding for a device of somebody else in the place of the IFB."""
    return error(
        CODE,
        "rx",
        f"not enforced: ingress; {observed.foreign_ifb}, which is not ours and left alone",
        hint=f"remove or rename it; the backend needs the device {handles.IFB_NAME} for itself",
    )


def _redirects(
    devices: Iterable[int], observed: TcObserved, *, is_choosy: bool
) -> tuple[dict[Key, RedirectSpec], list[Finding]]:
    redirects: dict[Key, RedirectSpec] = {}
    findings = []
    for device in sorted(devices):
        key, hook = RedirectKey(device), observed.hooks.get(device, Hook())
        in_the_way = obstacle(hook)
        if in_the_way:
            findings.append(_hook_finding(observed, device, in_the_way))
            continue
        met = observed.specs.get(key)
        owns = device in observed.own_hooks or (isinstance(met, RedirectSpec) and met.owns_hook)
        redirects[key] = RedirectSpec(
            target=handles.IFB_INDEX, owns_hook=owns or not hook.has_clsact, is_choosy=is_choosy
        )
        if hook.preferences:
            findings.append(_shared(observed, device, hook))
    return redirects, findings


def _hook_finding(observed: TcObserved, device: int, obstacle: str) -> Finding:
    return warning(
        CODE,
        observed.device_name(device),
        f"not enforced: what workloads behind it receive; {obstacle}",
        hint="see `tc qdisc show` and `tc filter show egress` of the device for whose it is",
    )


def _shared(observed: TcObserved, device: int, hook: Hook) -> Finding:
    preferences = ", ".join(map(str, hook.preferences))
    return warning(
        "shared-hook",
        observed.device_name(device),
        f"not enforced for what others' filters at its egress take (preference {preferences}): they come before ours, "
        "and a packet that one of them accepts or redirects never meets it",
        hint="compare the counters of the workload's ingress class with what it receives (netqosctl explain)",
    )


def _apart_finding(one: Apart, desired: DesiredState) -> Finding:
    """A warning where a promise is not kept. What the node receives counts as L0's, for a pod in its network too."""
    has_its_level = desired.directions.rx.levels is None or (
        one.pod.host_network and one.pod.level is Level.L0
    )
    says = info if has_its_level and one.pod.limits_bps.rx is None and not one.pod.rules.rx else warning
    return says(CODE, f"pod {one.pod.name}", f"not enforced: its ingress; {one.reason}")


def _unsure_finding(one: Apart) -> Finding:
    return info(
        "port-not-known",
        f"pod {one.pod.name}",
        f"its ingress may not be held: {one.reason}, and which is its own the node does not know yet",
        hint="the node learns it with the pod's next packet (`ip neigh`, `bridge fdb show`)",
    )
