"""Every metric of netqos: its name, kind, labels and meaning in one table. docs/metrics.md is checked against it.

Bandwidths are bits per second, as everywhere in netqos and in its configuration; volumes are bytes; times are seconds.

Counts and distributions of what happens, for the metrics; cheap and without a lock.

Every thread that records has shares of its own and writes only those, so the fast loop's thread never waits for the
one that answers a scrape (a lock held by a thread that lost the interpreter would cost it a whole switch interval).
A reader adds the shares up; it may miss what is being recorded at that very moment, and the next reading has it.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from threading import get_ident
from typing import Literal

from netqos.model.health import Finding
from netqos.parsing.issues import OTHER, REASONS, REJECTIONS

Kind = Literal["gauge", "counter", "histogram"]

MOST_PODS = 500
"""Pods that have series of their own; those beyond are counted in netqos_pods_omitted."""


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

LATENCY_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)
TICK_S = (0.00005, 0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0)


@dataclass(frozen=True, slots=True, kw_only=True)
class Distribution:
    """A histogram's state: how many values were at most each bound (cumulative, infinity last), and their sum."""

    bounds: tuple[float, ...]
    counts: tuple[int, ...]
    sum: float


class Histogram:
    """Counts values by bucket."""

    def __init__(self, bounds: tuple[float, ...]) -> None:
        """`bounds` are the buckets' upper ends, ascending; values above the last are counted under infinity."""
        self._bounds = bounds
        # By thread: a count for each bucket. And the sums, in lists so that they are changed in place.
        self._counts: dict[int, list[int]] = {}
        self._sums: dict[int, list[float]] = {}

    def add(self, value: float) -> None:
        """Record one value."""
        thread = get_ident()
        counts = self._counts.get(thread)
        if counts is None:
            self._sums[thread] = [0.0]
            counts = self._counts[thread] = [0] * (len(self._bounds) + 1)
        counts[bisect_left(self._bounds, value)] += 1
        self._sums[thread][0] += value

    def read(self) -> Distribution:
        """The distribution of all values so far."""
        shares = [list(share) for share in list(self._counts.values())]
        cumulative, total = [], 0
        for bucket in range(len(self._bounds) + 1):
            total += sum(share[bucket] for share in shares)
            cumulative.append(total)
        return Distribution(
            bounds=self._bounds,
            counts=tuple(cumulative),
            sum=sum(share[0] for share in list(self._sums.values())),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Recorded:
    """Everything recorded, at one moment."""

    event_to_applied: Distribution
    reconcile_duration: Distribution
    tick_duration: Distribution
    tick_lateness: Distribution
    rejected: Mapping[str, int]


class Recorder:
    """What the runtime tells as it happens; every method may be called from any thread and returns at once."""

    def __init__(self) -> None:
        """Start at zero."""
        self._event_to_applied = Histogram(LATENCY_S)
        self._reconcile_duration = Histogram(LATENCY_S)
        self._tick_duration = Histogram(TICK_S)
        self._tick_lateness = Histogram(TICK_S)
        self._rejected: dict[int, dict[str, int]] = {}
        self._seen: frozenset[Finding] = frozenset()

    def tick(self, *, late_s: float, took_s: float) -> None:
        """One tick of a fast loop: how late it began, and how long it took."""
        self._tick_lateness.add(late_s)
        self._tick_duration.add(took_s)

    def reconciled(self, *, took_s: float, event_to_applied_s: float | None = None) -> None:
        """One pass of the reconciler; with the time from the event to its last write, when there was both."""
        self._reconcile_duration.add(took_s)
        if event_to_applied_s is not None:
            self._event_to_applied.add(event_to_applied_s)

    def rejected(self, reason: str) -> None:
        """An input was rejected; a reason that is not in `REASONS` is counted as `other`."""
        share = self._rejected.setdefault(get_ident(), dict.fromkeys(REASONS, 0))
        share[reason if reason in share else OTHER] += 1

    def saw(self, findings: Iterable[Finding]) -> None:
        """All findings of this moment, from one task only: each rejection is counted once, when it appears."""
        rejections = frozenset(one for one in findings if one.code in REJECTIONS)
        for finding in rejections - self._seen:
            self.rejected(finding.code)
        self._seen = rejections

    def read(self) -> Recorded:
        """Everything so far."""
        shares = list(self._rejected.values())
        return Recorded(
            event_to_applied=self._event_to_applied.read(),
            reconcile_duration=self._reconcile_duration.read(),
            tick_duration=self._tick_duration.read(),
            tick_lateness=self._tick_lateness.read(),
            rejected={reason: sum(share[reason] for share in shares) for reason in REASONS},
        )
