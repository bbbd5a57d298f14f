"""Define the nft table that classifies packets by setting their priority to an HTB classid.

Outgoing and forwarded packets pass one base chain: `output` if the node sends them (IPVS too), else `forward` (this
includes frames bridged with br_netfilter). The order of the rules matters:

- `forward` classifies by source address, but only if the packet passes a reverse path check; a spoofed packet
  counts as external. The kernel sets the priority of a forwarded packet before this hook and never after it, and
  DNAT has already happened.
- `output` runs after DNAT. It clears a reserved priority that a process set itself; the outer packet of a tunnel
  has no socket and keeps its priority. Then it looks up the cgroups, deepest last because the last match wins.
  Remaining packets are classified by source address, or else as host traffic.
- A packet that still has no egress classid is external. `inwards` classifies it by destination, and an unknown
  destination gets the ingress tree's unknown leaf. A qdisc's own handle would bypass shaping, so it does not count
  as a classid.
- `lead` jumps to the workload's own rule chain (`netqos_tc.classifier.rules`).

Every rule costs CPU: two comparisons add 1 percent to a small packet's forwarding cost, a route lookup 3, a chain 4.

HTB sends a classid of the other direction's tree to its default class. So traffic within the node keeps the
sender's classid and uses the IFB's local leaf, and external traffic that leaves by an uplink again uses the
uplink's unknown leaf.

A rule is recognised by its comment, which includes the version of its text.
"""

from __future__ import annotations

import hashlib
import re
from functools import lru_cache
from typing import Final

from netqos_tc.model import handles
from netqos_tc.model.handles import RULES_MAP
from netqos_tc.model.keys import CGROUP_MAPS, ElementMap
from netqos_tc.model.specs import ChainSpec, RuleSpec, TableSpec

FORWARD: Final = "forward"
OUTPUT: Final = "output"
INWARDS: Final = "inwards"
LEAD: Final = "lead"
CHAIN_NAMES: Final = (LEAD, INWARDS, FORWARD, OUTPUT)
CRITICAL_OWNER: Final = "netqos:critical"

_MANGLE: Final = -150
_AFTER_DNAT: Final = -50
CHAINS: Final = {
    LEAD: ChainSpec(name=LEAD, hook=-1, priority=-1, policy=-1),
    INWARDS: ChainSpec(name=INWARDS, hook=-1, priority=-1, policy=-1),
    FORWARD: ChainSpec(name=FORWARD, hook=2, priority=_MANGLE),
    OUTPUT: ChainSpec(name=OUTPUT, hook=3, priority=_AFTER_DNAT),
}
_PLAIN_OWNER: Final = re.compile(r"[\x21-\x7e]{1,120}")
_NET_CLASS: Final = "classid"
_VERIFIED: Final = "verified"
_UNVERIFIED: Final = "believed"
_RULES: Final = "rules"
_RULED: Final = "ruled"
_MIN_DEPTH: Final = re.compile(r"netqos \d+ cg\d+ from (\d+)")
_RESERVED_PRIORITY: Final = (
    f"meta priority & 0x{handles.RESERVED_MAJORS_MASK:08x} {{}} 0x{handles.RESERVED_MAJORS:08x}"
)
_UNCLASSIFIED: Final = _RESERVED_PRIORITY.format("!=")
_EGRESS_MAJOR: Final = f"meta priority & 0xffff0000 == 0x{handles.KINDS.tx.root:08x}"
_HOST: Final = handles.text(handles.KINDS.tx.class_id(handles.HOST))
_INGRESS_UNKNOWN: Final = handles.text(handles.KINDS.rx.class_id(handles.UNKNOWN))
_HAS_EGRESS_CLASS: Final = f"{_EGRESS_MAJOR} meta priority != {handles.MAJOR:x}:0"
_STEPS: Final = {
    LEAD: ((_RULES, f"meta priority vmap @{RULES_MAP}"),),
    INWARDS: (
        ("outside", f"{{set}} {_INGRESS_UNKNOWN}"),
        ("rx4", "{set} ip daddr map @rx4"),
        ("rx6", "{set} ip6 daddr map @rx6"),
        (_RULES, "{end}"),
    ),
    FORWARD: (
        ("tx4", "{set} ip saddr map @tx4"),
        ("tx6", "{set} ip6 saddr map @tx6"),
        (_VERIFIED, f"{_HAS_EGRESS_CLASS} fib saddr . iif oif exists {{end}}"),
        (_UNVERIFIED, f"{_HAS_EGRESS_CLASS} {{end}}"),
        ("inwards", f"goto {INWARDS}"),
    ),
    OUTPUT: (
        ("tx4", f"{_UNCLASSIFIED} {{set}} ip saddr map @tx4"),
        ("tx6", f"{_UNCLASSIFIED} {{set}} ip6 saddr map @tx6"),
        ("host", f"{_UNCLASSIFIED} fib saddr type local {{set}} {_HOST}"),
        ("sent", f"{_HAS_EGRESS_CLASS} {{end}}"),
        ("inwards", f"goto {INWARDS}"),
    ),
}
"""The rules that follow the cgroup lookups, in order, as (comment, template) by chain."""


def table_spec(
    *,
    cgroups: bool,
    min_cgroup_depth: int = 0,
    sources: bool = True,
    net_classes: bool = False,
    ruled: bool = False,
) -> TableSpec:
    """Return the desired table.

    - `cgroups`: the kernel supports `socket cgroupv2`.
    - `min_cgroup_depth`: the smallest cgroup depth that can be matched (`netqos_tc.probe_nft`).
    - `sources`: the kernel supports the reverse path check in `forward`.
    - `net_classes`: the node uses cgroup v1.
    - `ruled`: at least one workload has rules.
    """
    all_rules = rules(
        cgroups=cgroups,
        min_cgroup_depth=min_cgroup_depth,
        sources=sources,
        net_classes=net_classes,
        ruled=ruled,
    )
    return TableSpec(
        maps=frozenset({*(one.value for one in maps(cgroups=cgroups)), RULES_MAP}),
        chains=frozenset(CHAINS.values()),
        rules=tuple(RuleSpec(chain=chain, comment=name) for chain, name, _text in all_rules),
    )


def has_cgroups(spec: TableSpec) -> bool:
    """Check whether a table was built with `cgroups=True`."""
    return ElementMap.CG1.value in spec.maps


def has_sources(spec: TableSpec) -> bool:
    """Check whether a table was built with `sources=True`."""
    return any(rule.comment.split()[2:3] == [_VERIFIED] for rule in spec.rules)


def has_net_classes(spec: TableSpec) -> bool:
    """Check whether a table was built with `net_classes=True`."""
    return any(rule.comment.endswith(f" {_NET_CLASS}") for rule in spec.rules)


def has_workload_rules(spec: TableSpec) -> bool:
    """Check whether a table was built with `ruled=True`."""
    return any(rule.comment.endswith(f" {_RULED}") for rule in spec.rules)


def min_cgroup_depth(spec: TableSpec) -> int:
    """Return the `min_cgroup_depth` that a table was built with."""
    found = (_MIN_DEPTH.search(rule.comment) for rule in spec.rules)
    return next((int(one[1]) for one in found if one), 0)


def maps(*, cgroups: bool) -> tuple[ElementMap, ...]:
    """Return the table's address and cgroup maps."""
    return tuple(one for one in ElementMap if one is not ElementMap.NC and (cgroups or one.depth is None))


@lru_cache(maxsize=2048)
def owner_of(uid: str) -> str:
    """Return a pod's name in the kernel: its UID, or a digest if the UID does not fit a 128-byte nft comment."""
    if _PLAIN_OWNER.fullmatch(uid) and uid != CRITICAL_OWNER:
        return uid
    return "sha256:" + hashlib.sha256(uid.encode("utf-8", "surrogatepass")).hexdigest()


def rules(
    *, cgroups: bool, min_cgroup_depth: int, sources: bool, net_classes: bool, ruled: bool
) -> list[tuple[str, str, str]]:
    """Return the chain, comment and text of every rule, in order.

    `socket transparent <= 1` matches any packet that has a socket, which excludes the tunnel packet around a
    forwarded one.
    """
    set_priority = "meta priority set"
    rules = []
    if cgroups:
        is_reserved = _RESERVED_PRIORITY.format("==")
        rules.append((OUTPUT, "reset", f"{is_reserved} socket transparent <= 1 {set_priority} 0:0"))
        rules += [
            (
                OUTPUT,
                f"{one.value} from {min_cgroup_depth}" if min_cgroup_depth else one.value,
                f"{set_priority} socket cgroupv2 level {depth - min_cgroup_depth} map @{one.value}",
            )
            for depth, one in sorted(CGROUP_MAPS.items())
            if depth >= min_cgroup_depth
        ]
    else:
        rules.append(
            (OUTPUT, "reset", f"{_RESERVED_PRIORITY.format('==')} meta skuid >= 0 {set_priority} 0:0")
        )
    if net_classes:
        is_class = f"meta cgroup & 0xffff0000 == 0x{handles.KINDS.tx.root:08x}"
        rules.append((OUTPUT, _NET_CLASS, f"{is_class} {set_priority} meta cgroup"))
    omitted = {_UNVERIFIED if sources else _VERIFIED, *(() if ruled else (_RULES,))}
    end = f"goto {LEAD}" if ruled else "accept"
    rules += [
        (
            chain,
            f"{name} {_RULED}" if ruled and "{end}" in text else name,
            text.format(set=set_priority, end=end),
        )
        for chain, steps in _STEPS.items()
        for name, text in steps
        if name not in omitted
    ]
    rules.sort(key=lambda rule: CHAIN_NAMES.index(rule[0]))
    return [(chain, f"netqos 4 {name}", text) for chain, name, text in rules]
