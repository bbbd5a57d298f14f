"""The comparison's measures: their keys, titles and methods."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from bench.harness.timing import STEP_S
from netqos.model.levels import Direction, Level


@dataclass(frozen=True, slots=True, kw_only=True)
class Measure:
    """One row of the comparison.

    `less_is_better` is None if neither direction is better. `how` describes the method. `resolution` is the smallest
    measurable difference, in `unit`.
    """

    key: str
    title: str
    unit: str
    less_is_better: bool | None
    how: str
    resolution: float = 0.0


_READ = "read every 50 ms at the receiver"
_BINS = f"bins of 100 ms, one every 50 ms, {_READ}"
_ALL = f"after the first second of all three levels together, {_READ}"
PERCENTS = (50.0, 99.0, 99.9)
SHORT_PERCENTS = (50.0, 99.0)


def _of_direction(direction: Direction) -> Iterator[Measure]:
    label = direction.pod_word
    for level in Level:
        yield Measure(
            key=f"{direction.value}.onset.{level.name}",
            title=f"{label}: {level.name} joins, all within 10 % of their share after",
            unit="ms",
            less_is_better=True,
            how=f"with the other two levels saturated, from the first data until all three stay in range; {_BINS}",
            resolution=1000 * STEP_S,
        )
    for level in Level:
        yield Measure(
            key=f"{direction.value}.release.{level.name}",
            title=f"{label}: {level.name} stops, the others use the freed bandwidth after",
            unit="ms",
            less_is_better=True,
            how="from its last data until the others together stay above 90 percent of their allocation",
            resolution=1000 * STEP_S,
        )
    yield Measure(
        key=f"{direction.value}.settled",
        title=f"{label}: L0 joins, steady after",
        unit="ms",
        less_is_better=True,
        how="until every level is within 10 percent of its own rate at the end, in 90% of the bins for one second",
        resolution=1000 * STEP_S,
    )
    yield from _of_rates(direction)
    for percent in SHORT_PERCENTS:
        yield Measure(
            key=f"{direction.value}.short.p{percent:g}",
            title=f"{label}: flow of 100 kB in L0 while L2 floods, p{percent:g}",
            unit="ms",
            less_is_better=True,
            how="sequential flows, from connect to last byte; L2 sends 1.5 times the total as UDP",
        )


def _of_rates(direction: Direction) -> Iterator[Measure]:
    label = direction.pod_word
    rows = (
        ("guarantee.worst", "worst second of the least served level, of its guarantee", False),
        ("guarantee.mean", "mean of the least served level, of its guarantee", False),
        ("used", "use of the total", None),
        ("total.best", "highest second, of the total", True),
    )
    for key, title, less in rows:
        yield Measure(
            key=f"{direction.value}.{key}", title=f"{label}: {title}", unit="%", less_is_better=less, how=_ALL
        )
    for key, title in (
        ("best", "highest second of a level"),
        ("mean", "highest mean of a level in a phase"),
    ):
        yield Measure(
            key=f"{direction.value}.ceiling.{key}",
            title=f"{label}: {title}, of its ceiling",
            unit="%",
            less_is_better=None,
            how="the whole run, in which each level stops once",
        )


_OVERALL: tuple[Measure, ...] = (
    Measure(
        key="rx.node",
        title="ingress: pod plus host traffic while the host receives 25%, of the total",
        unit="%",
        less_is_better=True,
        how="UDP to the node's own address with three saturated levels, mean of 0.8 s, 0.4 s after it began",
    ),
    *(
        Measure(
            key=f"request.p{percent:g}",
            title=f"64-byte request of an L0 pod, p{percent:g}",
            unit="ms",
            less_is_better=True,
            how="an echo every 5 ms, answered and timestamped by the kernel, while bulk flows fill both directions",
        )
        for percent in PERCENTS
    ),
    Measure(
        key="agent.cpu",
        title="agent: CPU",
        unit="% of a core",
        less_is_better=True,
        how="the whole process (loop, reconciler, sources, status) while bulk flows run",
    ),
    Measure(
        key="agent.rss",
        title="agent: memory",
        unit="MiB",
        less_is_better=True,
        how="RSS when the bulk flows end",
    ),
    Measure(
        key="agent.late",
        title="agent: tick lateness p99",
        unit="ms",
        less_is_better=True,
        how="self-reported",
    ),
    Measure(
        key="agent.writes",
        title="agent: netlink writes",
        unit="a second",
        less_is_better=None,
        how="self-reported if available; otherwise the kernel's change notifications",
    ),
)

_BEHIND_LINE = "behind a line of 200 Mbit/s with a queue of 20 ms and totals of 196; mean of 2 s, after 1 s"
_DOWNLOADS = f"four downloads of the host and one per level, {_BEHIND_LINE}"
_LIMIT = f"one flow under a limit of 40 Mbit/s, {_BEHIND_LINE}"

EDGE_MEASURES: tuple[Measure, ...] = (
    *(
        Measure(
            key=f"downloads.{level.name.lower()}",
            title=f"host downloads: {level.name} pod, of its guarantee",
            unit="%",
            less_is_better=False,
            how=_DOWNLOADS,
        )
        for level in (Level.L0, Level.L2)
    ),
    Measure(
        key="downloads.host",
        title="host downloads: their rate, of the total",
        unit="%",
        less_is_better=None,
        how=_DOWNLOADS,
    ),
    Measure(
        key="downloads.request",
        title="host downloads: SSH-like request of the host, p50",
        unit="ms",
        less_is_better=True,
        how="a 400-byte response every 20 ms on one TCP connection, during the host's downloads",
    ),
    *(
        Measure(key=key, title=f"{title}, of its limit", unit="%", less_is_better=True, how=_LIMIT)
        for key, title in (
            ("host-limit.rx", "host-network pod: ingress"),
            ("macvlan.tx", "macvlan pod: egress"),
            ("macvlan.rx", "macvlan pod: ingress"),
        )
    ),
    Measure(
        key="macvlan.l0",
        title="macvlan pod with four downloads in L2: L0 pod, of its guarantee",
        unit="%",
        less_is_better=False,
        how=f"L0 and L1 each have a veth pod with one download, {_BEHIND_LINE}",
    ),
)

LEVEL_MEASURES: tuple[Measure, ...] = (
    *(row for direction in Direction for row in _of_direction(direction)),
    *_OVERALL,
)

MEASURES: Mapping[str, Measure] = {measure.key: measure for measure in (*LEVEL_MEASURES, *EDGE_MEASURES)}
