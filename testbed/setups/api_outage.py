"""Change pods while the API server is unreachable, and watch the node recover."""

from __future__ import annotations

import math
import time
from collections.abc import Mapping
from dataclasses import dataclass

from testbed.setups.watching_node import EGRESS, KubeNode

SAMPLE_S = 1.0
CHANGED = 80
REMOVED = 60
CREATED = 60

Limits = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class _Change:
    """A pod's new limit, or None if the pod is deleted."""

    name: str
    address: str
    limit: str | None
    is_new: bool = False

    def make(self, node: KubeNode) -> None:
        """Write the change to the API server."""
        if self.limit is None:
            node.kube.remove_pod(self.name)
        elif self.is_new:
            node.kube.create_pod(self.name, ips=[self.address], annotations={EGRESS: self.limit})
        else:
            node.kube.annotate_pod(self.name, {EGRESS: self.limit})


def planned_changes() -> list[_Change]:
    """Return 80 changed limits, 60 deletions and 60 new pods, half of which reuse a deleted pod's address."""

    def address(place: int) -> str:
        return f"10.88.{place >> 8}.{place & 255}"

    pod_changes = [_Change(f"pod-{place}", address(place + 1), "20M") for place in range(CHANGED)]
    gone = range(CHANGED, CHANGED + REMOVED)
    pod_changes += [_Change(f"pod-{place}", address(place + 1), None) for place in gone]
    indexes = [*gone[: CREATED // 2], *range(1000, 1000 + CREATED // 2)]
    return [
        *pod_changes,
        *(_Change(f"new-{place}", address(place + 1), "30M", is_new=True) for place in indexes),
    ]


def outage(node: KubeNode, before: Limits, length_s: float) -> tuple[Limits, int, int]:
    """Make the changes. Return the expected limits, the samples that differed from `before`, and the sample count."""
    start_s = time.monotonic()
    expected = dict(before)
    wrong = 0
    samples = 0
    changes = planned_changes()
    for index, change in enumerate(changes, 1):
        change.make(node)
        expected.pop(change.address, None)
        if change.limit is not None:
            expected[change.address] = f"{change.limit}bit"
        while True:
            node.daemon.check()
            samples += 1
            wrong += node.limits() != before
            left_s = start_s + length_s * index / len(changes) - time.monotonic()
            time.sleep(max(0.0, min(SAMPLE_S, left_s)))
            if left_s <= SAMPLE_S:
                break
    return expected, wrong, samples


def recovery(
    node: KubeNode, before: Limits, after: Limits, *, settled_s: float = 10.0
) -> tuple[float, int, int]:
    """Return the seconds until `after` applies, the wrong samples until `settled_s` later, and the sample count."""
    start_s = time.monotonic()
    converged_s = math.inf
    wrong = 0
    samples = 0
    while (now_s := time.monotonic() - start_s) < min(60.0, converged_s + settled_s):
        observed_limits = node.limits()
        samples += 1
        if observed_limits == after:
            converged_s = min(converged_s, time.monotonic() - start_s)
        elif now_s > converged_s or not _is_between(observed_limits, before, after):
            wrong += 1
    return converged_s, wrong, samples


def _is_between(observed_limits: Limits, before: Limits, after: Limits) -> bool:
    """Check that each address has its old or new limit. A reused address may briefly have none."""
    addresses = {*observed_limits, *before, *after}

    def allowed(address: str) -> set[str | None]:
        then = after.get(address)
        return {before.get(address), then, *([None] if then == "30Mbit" else [])}

    return all(observed_limits.get(pod_address) in allowed(pod_address) for pod_address in addresses)
