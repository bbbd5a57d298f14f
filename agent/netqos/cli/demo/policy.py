"""The demo's policy: built in, or read from a configuration file.

A file is validated as the daemon does it. Only its policy, loop settings and totals are used; the demo supplies
uplinks, workloads and paths.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import yaml

from netqos.cli.demo.scenario import Side
from netqos.engine.node.bands import resolve_bands
from netqos.engine.node.policy import merge_policies
from netqos.engine.node.totals import MIN_TOTAL_BPS, resolve_totals
from netqos.errors import Rejected
from netqos.model.composed import EMPTY_LAST_GOOD
from netqos.model.desired import Band
from netqos.model.inputs import NodeFacts, NodePolicy
from netqos.model.levels import Direction, PerDirection, PerLevel
from netqos.model.quantities import format_bandwidth
from netqos.parsing.issues import Code
from netqos.parsing.spellings import read_document
from netqos.settings.loader import parse_documents

DEFAULT_TOTAL_BPS = 200_000_000
"""Low enough for two busy cores to saturate, so that the demo measures the shaper and not the machine."""
RX_SHARE = 0.75
"""The ingress total as a fraction of egress. They differ so that a mix-up of directions would show."""
_USED_SECTIONS = ("policy", "loop")
_DEFAULT = {
    "policy": {
        "enable": True,
        "levels": {"l1": {"txMin": "30%", "rxMin": "20%"}, "l2": {"txMin": "20%", "rxMin": "25%"}},
    }
}


@dataclass(frozen=True, slots=True, kw_only=True)
class DemoPolicy:
    """The bands of both directions, and the daemon configuration sections that produce them."""

    sides: PerDirection[Side]
    sections: Mapping[str, Any]


def default_policy(total_bps: int | None) -> DemoPolicy:
    """Build the default policy: L0, L1 and L2 are guaranteed 50/30/20% of egress and 55/20/25% of ingress."""
    return _resolve(_DEFAULT, _totals(total_bps or DEFAULT_TOTAL_BPS), subject="the demo's policy")


def read_policy(text: str, name: str, total_bps: int | None) -> DemoPolicy:
    """Read a configuration file's policy; raises `Rejected` if it is invalid or disabled.

    The egress total is `total_bps`, else the file's, else `DEFAULT_TOTAL_BPS`.
    """
    settings = parse_documents([(name, text)])
    totals = resolve_totals(
        settings=settings, slo=None, node=NodeFacts(name=name), last_good=EMPTY_LAST_GOOD.totals
    )
    root, _ = read_document(text, name)
    sections = {key: node.plain() for key in _USED_SECTIONS if root and (node := root.get(key))}
    if total_bps is None and totals.bps.tx is not None:
        both = PerDirection(tx=totals.bps.tx, rx=totals.bps.rx or totals.bps.tx)
    else:
        both = _totals(total_bps or DEFAULT_TOTAL_BPS)
    return _resolve(sections, both, subject=name)


def _totals(total_bps: int) -> PerDirection[int]:
    return PerDirection(tx=total_bps, rx=max(MIN_TOTAL_BPS, round(total_bps * RX_SHARE)))


def _resolve(sections: Mapping[str, Any], totals: PerDirection[int], *, subject: str) -> DemoPolicy:
    smallest_bps = min(totals.tx, totals.rx)
    if smallest_bps < MIN_TOTAL_BPS:
        minimum = format_bandwidth(MIN_TOTAL_BPS)
        raise Rejected(
            f"a total of {format_bandwidth(smallest_bps)} is too small", hint=f"take {minimum} or more"
        )
    bandwidth = {direction.value: format_bandwidth(totals[direction]) for direction in Direction}
    complete = {**sections, "node": {"bandwidth": bandwidth}}
    settings = parse_documents([(subject, yaml.safe_dump(complete))])
    policy = merge_policies(settings, None)
    if not policy.enabled:
        raise Rejected("network QoS is disabled", subject=subject, hint="set policy.enable to true")

    def side(direction: Direction) -> Side:
        return Side(
            total_bps=totals[direction], bands=_bands(policy, direction, totals[direction], subject=subject)
        )

    return DemoPolicy(sides=PerDirection(tx=side(Direction.TX), rx=side(Direction.RX)), sections=complete)


def _bands(policy: NodePolicy, direction: Direction, total_bps: int, *, subject: str) -> PerLevel[Band]:
    bands = resolve_bands(policy, direction, total_bps)
    problems = tuple(
        f"{finding.subject}: {finding.message}"
        for finding in bands.findings
        if finding.code == Code.POLICY.value
    )
    if problems:
        hint = "use --total to choose a total that fits the policy"
        message = f"is invalid for a total of {format_bandwidth(total_bps)}"
        raise Rejected(message, subject=subject, hint=hint, problems=problems)
    return bands.levels
