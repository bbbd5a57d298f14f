"""What shapes the packets towards workloads: the IFB, its tree, and the redirects that lead to it. Pure.

Every device behind which a workload is sends through the IFB; the nft table has told the packets their classes by then.
Never redirected are uplinks, tunnels and loopback, and a device at whose hook somebody would lose something by it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from netqos.model.desired import DesiredState
from netqos.model.health import Finding, error, info, warning
from netqos.model.levels import Direction, Level
from netqos_tc import numbers
from netqos_tc.behind import Apart, obstacle, places
from netqos_tc.ground import Ground, member
from netqos_tc.keys import Key, LinkKey, RedirectKey
from netqos_tc.observed import TcObserved
from netqos_tc.options import Options
from netqos_tc.places import Hook
from netqos_tc.placing import Placed
from netqos_tc.ruletree import chains_of
from netqos_tc.spec import LinkSpec, RedirectSpec, Spec
from netqos_tc.tree import Tree, tree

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
    past: Tree | None = None,
) -> Ingress:
    """All of the ingress direction. A workload that no address leads to has no leaf here. `past` as of `tree`."""
    total_bps = desired.directions.rx.total_bps
    ground = Ground(
        ifindex=numbers.IFB_INDEX,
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
        minor: member(pod.level, pod.limits_bps.rx)
        for minor, pod in placed.pods.items()
        if minor in destinations
    }
    ruled = [one for one in placed.ruled if one.leaf in members]
    branches = [one.branches.rx for one in ruled]
    made = tree(ground, members, observed.classes_on(numbers.IFB_INDEX), branches, past=past)
    found = places(placed.pods, destinations, desired, observed)
    redirects, findings = _redirects(found.devices, observed, is_choosy=is_choosy)
    specs: dict[Key, Spec] = {LinkKey(numbers.IFB_INDEX): LinkSpec(), **made.specs, **redirects}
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
        hint=f"remove or rename it; the backend needs the device {numbers.IFB_NAME} for itself",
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
            target=numbers.IFB_INDEX, owns_hook=owns or not hook.has_clsact, is_choosy=is_choosy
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
