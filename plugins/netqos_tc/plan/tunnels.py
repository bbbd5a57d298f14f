"""Keep the workloads' egress classes in tunnels that make new packets (`netqos.model.inputs.Tunnel`).

WireGuard clears a packet's priority but keeps its flow hash. So one program on the tunnel saves the class in the hash,
and one on each uplink restores it. The outer packet is then shaped like any other of its workload's.

Any other tunnel gets an HTB tree of its own, which enforces limits and rules but no levels. So does WireGuard where
the programs cannot be used. Ingress needs nothing, because it is classified after the tunnel.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from netqos.backend import coverage, takeover
from netqos.model.desired import DesiredState, DesiredUplink
from netqos.model.health import Finding
from netqos.model.inputs import NO_LIMITS, Tunnel
from netqos.model.levels import Direction
from netqos_tc.model import handles
from netqos_tc.model.keys import ProgramKey, RootKey
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.options import Options
from netqos_tc.model.specs import ProgramSpec
from netqos_tc.model.topology import Hook


@dataclass(frozen=True, slots=True, kw_only=True)
class Tunnels:
    """The programs to attach, the tunnels to shape like uplinks without a total, and what is not enforced."""

    programs: Mapping[ProgramKey, ProgramSpec] = field(default_factory=dict)
    shaped: tuple[DesiredUplink, ...] = ()
    findings: tuple[Finding, ...] = ()


def build(
    desired: DesiredState,
    observed: TcObserved,
    uplinks: Sequence[DesiredUplink],
    options: Options,
    *,
    has_programs: bool,
) -> Tunnels:
    """Choose the mechanism for each tunnel. `uplinks` are those that get a tree."""
    programs: list[ProgramKey] = []
    shaped: list[DesiredUplink] = []
    findings: list[Finding] = []
    for tunnel in desired.tunnels if uplinks else ():
        reason = _why_no_programs((tunnel, *uplinks), observed, has_programs=has_programs)
        if tunnel.keeps_flow_hash and not reason:
            programs.append(ProgramKey(tunnel.index, handles.SAVE_CLASS))
            programs += (ProgramKey(uplink.index, handles.RESTORE_CLASS) for uplink in uplinks)
            continue
        if tunnel.keeps_flow_hash:
            findings += coverage.tunnel_hides_levels(
                tunnel, desired, reason, "remove that obstacle, or limit the pods"
            )
        else:
            findings += coverage.tunnel_hides_levels(tunnel, desired)
        if not _needs_tree(tunnel, desired, observed):
            continue
        if obstacle := _root_obstacle(tunnel, observed, options):
            findings += coverage.tunnel_not_shaped(tunnel, desired, obstacle.reason, obstacle.hint)
        else:
            shaped.append(
                DesiredUplink(name=tunnel.name, index=tunnel.index, mtu=tunnel.mtu, total_bps=NO_LIMITS)
            )
            if root := observed.roots.get(tunnel.index):
                findings += takeover.findings(root, tunnel.name)
    return Tunnels(
        programs={key: ProgramSpec(owns_hook=key.ifindex in observed.own_hooks) for key in programs},
        shaped=tuple(shaped),
        findings=tuple(findings),
    )


def _why_no_programs(
    devices: Sequence[Tunnel | DesiredUplink], observed: TcObserved, *, has_programs: bool
) -> str:
    if not has_programs:
        return "netqosd cannot attach BPF programs (see the finding no-program)"
    for device in devices:
        hook = observed.hooks.get(device.index, Hook())
        if (
            device.egress_program
        ):  # attached through tcx, it runs first and can make the kernel skip all filters
            return f"{device.name} has a foreign egress program"
        if hook.has_ingress or hook.has_block:
            return f"{device.name} has an `ingress` qdisc or a shared filter block"
    return ""


def _needs_tree(tunnel: Tunnel, desired: DesiredState, observed: TcObserved) -> bool:
    must_keep = not desired.complete and RootKey(tunnel.index) in observed.specs
    return must_keep or any(pod.is_held(Direction.TX) for pod in desired.pods)


def _root_obstacle(tunnel: Tunnel, observed: TcObserved, options: Options) -> takeover.Obstacle | None:
    root = observed.roots.get(tunnel.index)
    if root is None:
        return None
    effective = replace(root, has_egress_hook=root.has_egress_hook or bool(tunnel.egress_program))
    return takeover.obstacle(effective, tunnel.name, backend="tc", allowed=options.takeover)
