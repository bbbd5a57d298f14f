"""Read each pod's use from Prometheus, and group it by the pod's owner.

Prometheus reduces each pod's series to a few numbers. Joining every step with the owners there, or sending the steps
here, would take several times as long.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import NamedTuple

from netqos.cli.client import Json
from netqos.cli.kubectl.recommend.prometheus import Prometheus
from netqos.model.levels import Direction

RATE_S = 300
"""The period over which a rate is averaged, and the distance between two rates."""

PERCENTILE = 0.95
_COVERAGE_STEPS = 168


class Owner(NamedTuple):
    """A workload, as the metrics and the API server name it."""

    namespace: str
    kind: str
    name: str


class PodUse(NamedTuple):
    """One pod's use in one direction. `samples` is proportional to its lifetime within the window."""

    p95_bps: float
    peak_bps: float
    samples: float


@dataclass(slots=True)
class Use:
    """A workload's use in one direction.

    `observed_s` is the time in which any pod had counters, and `throttled_s` the sum over the pods. `limit_bps` is the
    highest limit of a running pod, apart from overrides.
    """

    pods: list[PodUse] = field(default_factory=list)
    observed_s: float = 0
    throttled_s: float = 0
    limit_bps: int = 0

    @property
    def peak_bps(self) -> int | None:
        """The highest rate of any pod."""
        return round(max(one.peak_bps for one in self.pods)) if self.pods else None

    @property
    def p95_bps(self) -> int | None:
        """The highest p95 of a pod, passing over the busiest pods that together ran for under 5% of the time."""
        spare = (1 - PERCENTILE) * sum(one.samples for one in self.pods)
        for pod in sorted(self.pods, reverse=True):
            spare -= pod.samples
            if spare <= 0:
                return round(pod.p95_bps)
        return None


def combined(uses: Iterable[Use]) -> Use:
    """Combine the use of owners that ran one after another, such as the Jobs of a CronJob."""
    whole = Use()
    for one in uses:
        whole.pods += one.pods
        whole.observed_s += one.observed_s
        whole.throttled_s += one.throttled_s
        whole.limit_bps = max(whole.limit_bps, one.limit_bps)
    return whole


def queries(namespace: str, window_s: int) -> dict[str, str]:
    """Return the PromQL by its purpose. An empty namespace means all."""
    scope = f"namespace={json.dumps(namespace)}" if namespace else 'namespace!=""'
    window, step_s = f"{window_s}s", _coverage_step_s(window_s)
    sent, owners = f"netqos_pod_sent_bytes_total{{{scope}}}", f"netqos_pod_owner_info{{{scope}}}"
    rates = f"rate({sent}[{RATE_S}s])[{window}:{RATE_S}s]"
    owned = f"{sent} * on (uid) group_left (owner_kind, owner_name) topk by (uid) (1, {owners})"
    measured = f"count by (namespace, owner_kind, owner_name, direction) ({owned})"
    return {
        "p95": f"8 * max by (uid, direction) (quantile_over_time({PERCENTILE}, {rates}))",
        "peak": f"8 * max by (uid, direction) (max_over_time({rates}))",
        "throttled": f"sum by (uid, direction) (increase(netqos_pod_throttled_seconds_total{{{scope}}}[{window}]))",
        "owners": f"sum by (uid, namespace, owner_kind, owner_name) (count_over_time({owners}[{window}]))",
        "steps": f"count_over_time(({measured})[{window}:{step_s}s])",
        "limit": f'max by (uid, direction) (netqos_pod_limit_bits_per_second{{{scope}, source!="override"}})',
    }


def _coverage_step_s(window_s: int) -> int:
    return max(60, window_s // _COVERAGE_STEPS)


def read_usage(prometheus: Prometheus, namespace: str, window_s: int) -> dict[Owner, dict[Direction, Use]]:
    """Return the use of every owner that had a pod within the window."""
    asked = queries(namespace, window_s)
    with ThreadPoolExecutor(len(asked)) as pool:
        results = dict(zip(asked, pool.map(prometheus.query, asked.values()), strict=True))
    p95, peak, throttled, limit = (
        {(labels.get("uid"), labels.get("direction")): value for labels, value in results[name]}
        for name in ("p95", "peak", "throttled", "limit")
    )
    steps = {(_owner(labels), labels.get("direction")): value for labels, value in results["steps"]}
    usage: dict[Owner, dict[Direction, Use]] = defaultdict(lambda: {one: Use() for one in Direction})
    for labels, samples in results["owners"]:
        owner = _owner(labels)
        for direction, use in usage[owner].items():
            key = labels.get("uid"), direction.value
            if key in p95 and key in peak:
                use.pods.append(PodUse(p95[key], peak[key], samples))
            use.throttled_s += throttled.get(key, 0)
            use.limit_bps = max(use.limit_bps, round(limit.get(key, 0)))
            use.observed_s = steps.get((owner, direction.value), 0) * _coverage_step_s(window_s)
    return dict(usage)


def _owner(labels: Json) -> Owner:
    return Owner(*(labels.get(key, "") for key in ("namespace", "owner_kind", "owner_name")))
