"""kube-outage: pods change during a long outage of the API server. `tests/kube/test_load.py` runs a short one."""

from __future__ import annotations

from bench.harness.figures import Figure, at_most
from bench.harness.options import Options, say
from testbed.setups.api_outage import outage, planned_changes, recovery
from testbed.setups.watching_node import following_node

OUTAGE_PODS = 300
OUTAGE_MIN = 10


def kube_outage(options: Options) -> list[Figure]:
    """Change 200 pods during an outage, and measure how fast the kernel converges afterwards."""
    minutes = options.minutes or OUTAGE_MIN
    say(f"kube-outage: {OUTAGE_PODS} pods, {minutes} minutes")
    with following_node(OUTAGE_PODS) as node:
        before = node.limits()
        node.proxy.refuse()
        node.proxy.reset()
        after, wrong, samples = outage(node, before, 60.0 * minutes)
        node.proxy.restore()
        converged_s, wrong_after, samples_after = recovery(node, before, after)
    label = f"{minutes} min, {len(planned_changes())} pod changes"
    return [
        _figure(f"{label}: convergence after the outage", "s", converged_s, 2),
        _figure("wrong limits during the outage", f"of {samples} samples", wrong, 0, note="one per second"),
        _figure("wrong limits afterwards", f"of {samples_after} samples", wrong_after, 0),
    ]


def _figure(what: str, unit: str, value: float, maximum: float, *, note: str = "") -> Figure:
    return Figure(
        bench="kube-outage", what=what, unit=unit, runs=(float(value),), target=at_most(maximum), note=note
    )
