"""The table of all metrics, and the recorder of those that count events.

Metrics that describe the current state are computed at each scrape by `netqos.telemetry.collector`. A test checks
docs/metrics.md against the table. Bandwidths are in bits per second, volumes in bytes, times in seconds.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Literal

from prometheus_client import CollectorRegistry, Counter, Histogram, disable_created_metrics

from netqos.model.health import Finding
from netqos.parsing.issues import OTHER, REASONS, REJECTIONS

Kind = Literal["gauge", "counter", "histogram"]

MOST_PODS = 500
"""Pods that have series of their own; those beyond are counted in netqos_pods_omitted."""

LATENCY_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
TICK_S = (0.00005, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Metric:
    """One metric. A counter's `_total` and a histogram's `_bucket`, `_sum`, `_count` are added by the exposition."""

    name: str
    kind: Kind
    help: str
    labels: tuple[str, ...] = ()


POD = ("uid", "namespace", "pod")
LEVEL = ("direction", "level")


def _gauge(name: str, text: str, *labels: str) -> Metric:
    return Metric(name=f"netqos_{name}", kind="gauge", help=text, labels=labels)


def _counter(name: str, text: str, *labels: str) -> Metric:
    return Metric(name=f"netqos_{name}", kind="counter", help=text, labels=labels)


def _histogram(name: str, text: str) -> Metric:
    return Metric(name=f"netqos_{name}", kind="histogram", help=text)


METRICS: tuple[Metric, ...] = (
    _gauge("build_info", "1; the version is the label's.", "version"),
    _gauge("start_time_seconds", "Unix time at which the daemon started."),
    _gauge("ready", "1 once every source has delivered since the start and a pass is done with that."),
    _gauge("enabled", "1 while network QoS is on."),
    _gauge("overrides", "Temporary overrides in force."),
    _gauge(
        "total_bits_per_second",
        "Total bandwidth of the node and where it is known from; 0 while it is unknown.",
        "direction",
        "source",
    ),
    _gauge(
        "room_bits_per_second",
        "What the pods may use of the total at this moment: less while the node itself receives much.",
        "direction",
    ),
    _gauge(
        "path_bits_per_second",
        "What the path behind a device was found to carry instead of its total; 0 while nothing speaks against that.",
        "device",
        "direction",
    ),
    _gauge("level_guarantee_bits_per_second", "What a level is guaranteed.", *LEVEL),
    _gauge(
        "level_ceiling_bits_per_second", "What a level may use at most; +Inf where it is not shaped.", *LEVEL
    ),
    _gauge(
        "level_current_ceiling_bits_per_second",
        "What a level may use at this moment, as it is in force; +Inf where nothing is steered.",
        *LEVEL,
    ),
    _gauge(
        "level_rate_bits_per_second",
        "Measured rate of a level in the last tick, Ethernet headers included.",
        *LEVEL,
    ),
    _gauge("level_backlogged", "1 while packets of a level wait.", *LEVEL),
    _gauge("level_enforced", "1 while a backend enforces a level.", *LEVEL),
    _gauge("level_backlog_bytes", "Bytes that wait in the queues of a level's pods.", *LEVEL),
    _gauge("level_pods", "Pods of a level.", "level"),
    _gauge("contention", "1 while the levels compete for a direction.", "direction"),
    _counter(
        "contention_seconds", "Time in contention, added up over the devices of a direction.", "direction"
    ),
    _gauge(
        "pod_info", "1 for each pod; level and its source are the labels'.", *POD, "level", "level_source"
    ),
    _gauge(
        "pod_limit_bits_per_second", "Limit of a pod and the input that gave it.", *POD, "direction", "source"
    ),
    _gauge("pod_limit_enforced", "1 while a backend enforces a pod's limit.", *POD, "direction"),
    _counter("pod_sent_bytes", "Bytes of a pod that passed its class.", *POD, "direction"),
    _counter("pod_sent_packets", "Packets of a pod that passed its class.", *POD, "direction"),
    _counter("pod_dropped_packets", "Packets of a pod that its queue dropped.", *POD, "direction"),
    _gauge("pod_backlog_bytes", "Bytes of a pod that wait in its queue.", *POD, "direction"),
    _gauge("pods_omitted", f"Pods without series of their own, beyond the first {MOST_PODS} by name."),
    _gauge("source_state", "1 for the state that an input is in, 0 for the others.", "source", "state"),
    _gauge(
        "source_age_seconds",
        "Time since an input was last known to be good: 0 while it is, +Inf before it ever was.",
        "source",
    ),
    _gauge("backend_state", "1 for the state that a backend is in, 0 for the others.", "backend", "state"),
    _gauge(
        "backend_enforces", "1 for a direction that a backend can shape on this host.", "backend", "direction"
    ),
    _gauge(
        "backend_applied_age_seconds", "Time since a backend last changed something; +Inf before.", "backend"
    ),
    _gauge(
        "backend_pending_changes",
        "Differences between desired and observed state, by reason: deferred, backoff or failed.",
        "backend",
        "reason",
    ),
    _counter("backend_operations", "Changes that a backend attempted.", "backend", "verb", "result"),
    _counter("drift_repairs", "Passes that put back what somebody else had changed.", "backend"),
    _gauge("findings", "Present findings by severity.", "severity"),
    _gauge("finding", "Present findings by code, without a series where there is none.", "code", "severity"),
    _counter("rejected_inputs", "Inputs that were rejected, by the finding's code.", "reason"),
    _counter("ticks", "Ticks of the fast loop, glances with them."),
    _counter("tick_writes", "Writes that the fast loop made."),
    _histogram("tick_lateness_seconds", "How late a tick began."),
    _histogram("tick_duration_seconds", "How long a tick took."),
    _histogram("reconcile_duration_seconds", "How long a pass of the reconciler took."),
    _histogram("event_to_applied_seconds", "Time from an event to the last write that it caused."),
)
_BY_NAME = {metric.name: metric for metric in METRICS}


class Recorder:
    """Counters and histograms of events. All methods but `saw` may be called from any thread."""

    def __init__(self) -> None:
        """Create every series at zero, in a private registry."""
        # A `_created` series for each counter and histogram would only repeat netqos_start_time_seconds.
        disable_created_metrics()  # type: ignore[no-untyped-call]  # the library does not annotate it
        self.registry = CollectorRegistry()
        metric = _BY_NAME["netqos_rejected_inputs"]
        rejected = Counter(metric.name, metric.help, metric.labels, registry=self.registry)
        self._rejected = {reason: rejected.labels(reason) for reason in REASONS}
        self._tick_lateness = self._register_histogram("netqos_tick_lateness_seconds", TICK_S)
        self._tick_duration = self._register_histogram("netqos_tick_duration_seconds", TICK_S)
        self._reconcile_duration = self._register_histogram("netqos_reconcile_duration_seconds", LATENCY_S)
        self._event_to_applied = self._register_histogram("netqos_event_to_applied_seconds", LATENCY_S)
        self._active_rejections: frozenset[Finding] = frozenset()

    def tick(self, *, late_s: float, took_s: float) -> None:
        """Record the lateness and duration of one control loop tick."""
        self._tick_lateness.observe(late_s)
        self._tick_duration.observe(took_s)

    def reconciled(self, *, took_s: float, event_to_applied_s: float | None = None) -> None:
        """Record one reconcile. `event_to_applied_s` is None unless an event triggered it and it wrote something."""
        self._reconcile_duration.observe(took_s)
        if event_to_applied_s is not None:
            self._event_to_applied.observe(event_to_applied_s)

    def rejected(self, reason: str) -> None:
        """Count a rejected input. A reason that is not in `REASONS` counts as `other`."""
        self._rejected.get(reason, self._rejected[OTHER]).inc()

    def saw(self, findings: Iterable[Finding]) -> None:
        """Count the rejections that are new since the last call. Pass all current findings, from one task only."""
        rejections = frozenset(finding for finding in findings if finding.code in REJECTIONS)
        for finding in rejections - self._active_rejections:
            self.rejected(finding.code)
        self._active_rejections = rejections

    def _register_histogram(self, name: str, buckets: tuple[float, ...]) -> Histogram:
        return Histogram(name, _BY_NAME[name].help, buckets=buckets, registry=self.registry)
