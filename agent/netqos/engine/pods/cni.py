"""Decide whether a CNI's limiter counts as enforcing a pod's limit, and report those that Calico cannot add."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from netqos.engine.pods.extras import MAX_BURST_S
from netqos.errors import Rejected
from netqos.koordinator.annotations import BANDWIDTHS, CALICO_BANDWIDTHS, CALICO_BURSTS
from netqos.model.health import Finding, warning
from netqos.model.inputs import CniLimiter, CniLimiters, PodFacts
from netqos.model.levels import Direction
from netqos.model.quantities import parse_bandwidth

_ROUNDING = 1.01
_MAX_LISTED = 3
_EGRESS_LIMITS = (CALICO_BANDWIDTHS.tx, BANDWIDTHS.format(domain="kubernetes.io", word="egress"))
_INGRESS_LIMITS = (CALICO_BANDWIDTHS.rx, BANDWIDTHS.format(domain="kubernetes.io", word="ingress"))


def asks_for_ingress_limit(facts: PodFacts) -> bool:
    """Check for an annotation that a CNI enforces with a root qdisc on the pod's device."""
    return any(map(facts.annotations.get, _INGRESS_LIMITS))


def is_trusted(
    limiter: CniLimiter, limiters: CniLimiters, facts: PodFacts, direction: Direction, *, may_burst: bool
) -> bool:
    """Check that a limiter's burst is at most `MAX_BURST_S` of its rate, or at most the burst that the pod asked for.

    The default burst of Calico and of containerd is hundreds of megabytes, which pass unlimited. The pod's request
    counts only if its namespace allows bursts (`may_burst`).
    """
    burst_s = limiters.bursts_s.get(limiter, 0)
    if burst_s <= MAX_BURST_S * _ROUNDING:
        return True
    try:
        requested_bits = parse_bandwidth(facts.annotations.get(CALICO_BURSTS[direction], "0"))
    except Rejected:
        return False
    return may_burst and burst_s * limiters.rates_bps[limiter] <= requested_bits * _ROUNDING


def blocked_findings(limiters: CniLimiters, pods: Sequence[PodFacts]) -> Iterator[Finding]:
    """Report Calico's blocked egress limiters. Calico keeps their IFBs, so only the annotation shows a withdrawal."""
    if not limiters.blocked:
        return
    unlimited = {
        address
        for pod in pods
        if pod.namespace and not any(map(pod.annotations.get, _EGRESS_LIMITS))
        for address in pod.addresses
    }
    if names := [name for name, addresses in limiters.blocked.items() if unlimited.isdisjoint(addresses)]:
        yield warning(
            "calico-limiter-blocked",
            "pods",
            f"Calico cannot add its egress limiter to {abbreviate(names)}: the kernel refuses an ingress qdisc beside "
            "clsact; netqos applies the limit instead, but only for pods whose annotations it reads",
            hint="check the pod with `netqosctl explain`; give a workload of the configuration file limits.egress",
        )


def abbreviate(names: Sequence[str]) -> str:
    """List the first few device names, and count the rest."""
    more = f" and {len(names) - _MAX_LISTED} more" if len(names) > _MAX_LISTED else ""
    return ", ".join(names[:_MAX_LISTED]) + more
