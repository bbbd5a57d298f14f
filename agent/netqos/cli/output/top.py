"""Lay out a frame of `netqosctl top` as ranked parts, which `fit` drops as needed on a small terminal."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field

from netqos.cli.client import Json
from netqos.cli.output.decisions import decision_lines, short
from netqos.cli.output.fit import Part, line_width
from netqos.cli.output.format import rate, size
from netqos.cli.output.screen import Column, Line, Screen, Span, can_show, prose_lines, table_lines
from netqos.cli.output.summary import DIRECTION_NAMES, bottleneck_summary, full_name, headline, room, sharing
from netqos.cli.output.throttling import Figures, held_share, level_note, throttled_cell

Rated = tuple[Json, dict[str, float | None]]
"""A pod, and its rates by direction."""

BAR = 24
MAX_DECISIONS = 3
BUSIEST = 3

LEVEL, WARNING, HEADING, HEADLINE, REASON, BUSY_POD, BLANK, NEWEST, POD, OLDER = range(10)
"""Ranks of parts, the most important first."""

LEVELS_SPARE, PODS_SPARE = (2, 3, 4), (8, 7, 6, 5, 3, 1, 4)
"""Column indexes, in the order in which a narrow terminal drops them."""

LEVELS = (
    Column(head="level"),
    Column(head="mean rate", right=True),
    Column(head="share, | guarantee"),
    Column(head="guarantee", right=True),
    Column(head="ceiling now", right=True),
)
POD_RATES = (
    Column(head="pod", flexible=True),
    Column(head="level"),
    Column(head="egress", right=True),
    Column(head="limit", right=True),
    Column(head="ingress", right=True),
    Column(head="limit", right=True),
)
POD_PACKET_RATES = (
    *POD_RATES[:2],
    Column(head="packets/s out", right=True),
    Column(head="limit", right=True),
    Column(head="packets/s in", right=True),
    Column(head="limit", right=True),
)
THROTTLING = (Column(head="throttled", right=True), Column(head="dropped", right=True))
PODS = (*POD_RATES, *THROTTLING, Column(head="backlog", right=True))


@dataclass(frozen=True, slots=True, kw_only=True)
class Reading:
    """One snapshot of the node. `at_s` is the monotonic time at which the daemon read the pods' counters.

    `rates_bps` holds means by direction and level; `decisions` holds the latest changes, oldest first.
    """

    at_s: float
    status: Json
    pods: tuple[Json, ...]
    rates_bps: dict[str, dict[str, float]] = field(default_factory=dict)
    decisions: tuple[Json, ...] = ()
    note: str = ""


def listed_pods(response: Json) -> tuple[Json, ...]:
    """Return the pods of a response to `/v1/pods`, followed by the host's downloads if they have a class."""
    downloads = response["host_downloads"]
    return (*response["pods"], downloads) if downloads else tuple(response["pods"])


def frame(
    screen: Screen,
    before: Reading | None,
    now: Reading,
    *,
    max_pods: int,
    sort_by: str = "rate",
    only_throttled: bool = False,
) -> Iterator[Part]:
    """Lay out one frame for the screen's width."""
    yield Part(HEADLINE, "headline", prose_lines(headline(now.status), room=screen.columns, hang=2))
    for direction_key in now.status["directions"]:
        yield Part(BLANK, "", [[]])
        yield from _direction(screen, now, direction_key)
    yield from _decisions(screen, now)
    yield Part(BLANK, "", [[]])
    rated = select_pods(before, now, sort_by=sort_by, only_throttled=only_throttled)
    if only_throttled and not rated:
        yield Part(BUSY_POD, "pods", [[Span("no pod is throttled", "dim")]])
    if only_throttled and (note := level_note(pod["limits"].values() for pod in now.pods)):
        yield Part(BUSY_POD, "pods", prose_lines([Span(note, "warn")], room=screen.columns, hang=2))
    if sort_by == "packets":
        rated = [(pod, packet_rates(before, pod, now.at_s)) for pod, _ in rated]
    yield from _pods(screen, rated, max_pods, in_packets=sort_by == "packets")


def _direction(screen: Screen, now: Reading, direction_key: str) -> Iterator[Part]:
    direction = now.status["directions"][direction_key]
    contention = [Span("  contention", "warn")] if direction["contention"] else []
    total = f"  total {rate(direction['total_bps'])}"
    yield Part(
        LEVEL,
        "levels",
        [
            [
                Span(DIRECTION_NAMES[direction_key], "head"),
                total,
                *room(direction),
                *sharing(direction),
                *contention,
            ]
        ],
    )
    if direction["not_enforced"]:
        text: Line = ["  ", Span("not enforced", "warn"), f": {direction['not_enforced']}"]
        yield Part(WARNING, "warnings", prose_lines(text, room=screen.columns, hang=4))
        has_loop = any(level["current_ceiling_bps"] is not None for level in direction["levels"].values())
        if not (has_loop or now.status["observation"]):
            return
    for path in now.status["paths"]:
        if path["direction"] == direction_key and path["proposed_bps"] is not None:
            yield Part(
                WARNING,
                "warnings",
                prose_lines(["  ", bottleneck_summary(path)], room=screen.columns, hang=4),
            )
    rows = [
        _level(screen, direction, name, now.rates_bps[direction_key].get(name))
        for name in direction["levels"]
    ]
    lines, is_incomplete = _table(screen, LEVELS, rows, spare=LEVELS_SPARE, indent=2)
    yield Part(HEADING, "", lines[:1], is_incomplete)
    yield from (Part(LEVEL, "levels", [line]) for line in lines[1:])
    yield from _reasons(
        screen, [unit for unit in now.status["loop"]["units"] if unit["direction"] == direction_key]
    )


def _table(
    screen: Screen, columns: Sequence[Column], rows: Sequence[Line], *, spare: Sequence[int], indent: int
) -> tuple[list[Line], bool]:
    """Lay out a table, dropping `spare` columns until it fits; also return whether it is incomplete."""
    lines: list[Line] = []
    for dropped in range(len(spare) + 1):
        indexes = [index for index in range(len(columns)) if index not in spare[:dropped]]
        heads = [columns[at] for at in indexes]
        cells = [[row[at] for at in indexes] for row in rows]
        lines = table_lines(heads, cells, room=screen.columns, indent=indent, mark=screen.mark)
        if screen.columns is None or max(map(line_width, lines)) <= screen.columns:
            return lines, dropped > 0
    return lines, True


def _reasons(screen: Screen, units: list[Json]) -> Iterator[Part]:
    """Yield the reasons for the ceilings. The load is omitted, as the table shows it over another period."""
    for unit in units:
        if unit["mean"] and (text := unit["summary"].removeprefix(unit["mean"]["text"]).lstrip("; ")):
            name: Line = [Span(unit["device"], "head"), "  "] if len(units) > 1 else []
            line: Line = ["  ", *name, Span(text, "dim")]
            yield Part(REASON, "reasons", prose_lines(line, room=screen.columns, hang=2))


def _decisions(screen: Screen, now: Reading) -> Iterator[Part]:
    """Yield the latest decisions, newest first, so that the title belongs to the part that is dropped last."""
    for age, decision in enumerate(reversed(now.decisions[-MAX_DECISIONS:])):
        lines: list[Line] = [] if age else [[], [Span("last decisions", "head")]]
        lines += decision_lines(decision, screen.columns)
        yield Part(OLDER if age else NEWEST, "decisions", lines)
    if now.note:
        yield Part(WARNING, "warnings", prose_lines([Span(now.note, "warn")], room=screen.columns, hang=2))


def _level(screen: Screen, direction: Json, name: str, rate_bps: float | None) -> Line:
    level = direction["levels"][name]
    total_bps = direction["total_bps"] or 0
    return [
        name,
        Span(rate(rate_bps), "warn" if level["mean_backlogged"] else ""),
        bar(rate_bps or 0, level["guarantee_bps"], total_bps, shows_blocks=can_show(screen.shows, "█·")),
        rate(level["guarantee_bps"]),
        rate(level["current_ceiling_bps"]),
    ]


def bar(rate_bps: float, guarantee_bps: float, total_bps: float, *, shows_blocks: bool) -> str:
    """Draw the rate as a fraction of the total, with a mark at the guarantee."""
    full, empty = ("█", "·") if shows_blocks else ("#", ".")
    if total_bps <= 0:
        return empty * BAR
    filled = min(BAR, round(BAR * rate_bps / total_bps))
    cells = [full] * filled + [empty] * (BAR - filled)
    mark = min(BAR - 1, round(BAR * guarantee_bps / total_bps))
    cells[mark] = "|"
    return "".join(cells)


def select_pods(before: Reading | None, now: Reading, *, sort_by: str, only_throttled: bool) -> list[Rated]:
    """Return the pods to show with their rates, in order."""
    rated = [(pod, pod_rates(before, pod, now.at_s)) for pod in now.pods]
    rated.sort(key=lambda rated_pod: _figures(*rated_pod).sort_key(sort_by))
    if sort_by == "packets":
        rated.sort(key=lambda entry: -sum(filter(None, packet_rates(before, entry[0], now.at_s).values())))
    return [rated_pod for rated_pod in rated if not only_throttled or _figures(*rated_pod).throttled]


def _figures(pod: Json, rates: dict[str, float | None]) -> Figures:
    throttled = max(held_share(limit) or 0 for limit in pod["limits"].values())
    drops = sum(counter["drops"] for counter in pod["counters"] or ())
    return Figures(full_name(pod), rates["tx"], rates["rx"], throttled, drops)


def _pods(screen: Screen, rated: list[Rated], limit: int, *, in_packets: bool) -> Iterator[Part]:
    if not rated:
        return
    columns = (*POD_PACKET_RATES, *PODS[len(POD_RATES) :]) if in_packets else PODS
    rows = [_pod(pod, rates, packet_limit_cell if in_packets else limit_cell) for pod, rates in rated[:limit]]
    lines, is_incomplete = _table(screen, columns, rows, spare=PODS_SPARE, indent=0)
    yield Part(BUSY_POD, "pods", lines[:2], is_incomplete)
    for number, line in enumerate(lines[2:], 2):
        yield Part(BUSY_POD if number <= BUSIEST else POD, "pods", [line])
    if len(rated) > limit:
        yield Part(POD, "pods", [[Span(f"and {len(rated) - limit} more", "dim")]])


def pod_rates(before: Reading | None, pod: Json, at_s: float) -> dict[str, float | None]:
    """Compute a pod's bits per second by direction since the previous reading; None where unknown."""
    return _rates(before, pod, at_s, "sent_bytes", scale=8)


def packet_rates(before: Reading | None, pod: Json, at_s: float) -> dict[str, float | None]:
    """Compute a pod's packets per second in the same way. Each segment of a GSO packet counts."""
    return _rates(before, pod, at_s, "sent_packets", scale=1)


def _rates(
    before: Reading | None, pod: Json, at_s: float, counter: str, *, scale: int
) -> dict[str, float | None]:
    rates: dict[str, float | None] = {"tx": None, "rx": None}
    if before is None or at_s <= before.at_s:
        return rates
    earlier = next((earlier_pod for earlier_pod in before.pods if earlier_pod["uid"] == pod["uid"]), None)
    for direction_key in rates:
        then = _sent(earlier, direction_key, counter)
        sent = _sent(pod, direction_key, counter)
        if then is not None and sent is not None and sent >= then:
            rates[direction_key] = (sent - then) * scale / (at_s - before.at_s)
    return rates


def _sent(pod: Json | None, direction_key: str, counter: str) -> int | None:
    counts = [
        leaf[counter] for leaf in (pod or {}).get("counters") or () if leaf["direction"] == direction_key
    ]
    return sum(counts) if counts else None


def limit_cell(limit: Json) -> Span:
    """Format a limit, marking it with `!` if no backend enforces it."""
    return _marked_limit(limit["bps"], is_enforced=bool(limit["enforced_by"]))


def packet_limit_cell(limit: Json) -> Span:
    """Format a packet rate in the same way."""
    return _marked_limit(limit["packet_rate"], is_enforced=limit["packet_rate_enforced"])


def _marked_limit(value: int | None, *, is_enforced: bool) -> Span:
    """Format a limit of bits or packets per second."""
    if not value:
        return Span("-", "dim")
    return Span(short(value)) if is_enforced else Span(f"{short(value)} !", "warn")


def _pod(pod: Json, rates: dict[str, float | None], format_limit: Callable[[Json], Span]) -> list[Span | str]:
    counters = pod["counters"] or []
    drops, backlog = (sum(counter[name] for counter in counters) for name in ("drops", "backlog_bytes"))
    return [
        full_name(pod),
        pod["level"],
        short(rates["tx"]),
        format_limit(pod["limits"]["egress"]),
        short(rates["rx"]),
        format_limit(pod["limits"]["ingress"]),
        throttled_cell(pod["limits"]["egress"], pod["limits"]["ingress"]),
        Span(str(drops), "warn" if drops else ""),
        size(backlog),
    ]
