"""What terway-qos does not keep of a desired state, in words. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.health import Finding, error, info, warning
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.quantities import bits_per_s, format_bandwidth
from netqos_terway.layout import SMALLEST_RATE, Row, Rows, impossible, lowered_levels, policy_rows

SUBJECT = "backend terway"

LEAST_BPS = bits_per_s(SMALLEST_RATE)

MOST_NAMES = 3
NO_METER = "terway-meter-unavailable"

FOREIGN = {
    "per_cgroup_bps_limit": warning(
        "terway-foreign-limits",
        "per_cgroup_bps_limit",
        "terway-qos takes pod limits from this file too, so they change between its values and those of pod.json",
        hint="find out who writes it and stop that, then remove it",
    ),
}
"""Files of somebody else in the folder that change what ours do."""

NO_NET_CLS = error(
    "terway-no-net-cls",
    SUBJECT,
    "terway-qos cannot work on this node: it finds pods in the net_cls hierarchy of cgroup v1, which is not mounted",
    hint="use the tc backend, or boot the node with cgroup v1 and mount net_cls",
)


def no_meter(problem: str) -> Finding:
    """The table that counts cannot be had here."""
    return info(
        NO_METER,
        SUBJECT,
        f"traffic cannot be counted, so ceilings do not move with it: {problem}",
        hint="install libnftables, and a kernel with CONFIG_NF_TABLES_INET",
    )


def foreign(names: Iterable[str]) -> tuple[Finding, ...]:
    """One finding for each foreign file that is there."""
    return tuple(FOREIGN[name] for name in sorted(names) if name in FOREIGN)


def not_enforced(desired: DesiredState, rows: Rows | None) -> Iterator[Finding]:
    """What of the state terway-qos cannot be told, or does not do. `rows` is what the policy asks for."""
    if rows is not None:
        refused = impossible(rows)
        yield from (_impossible(direction, rows[direction]) for direction in refused)
        for direction in () if refused else Direction:
            yield from _raised(direction, policy_rows(desired)[direction], rows[direction])
    if desired.enabled and len(desired.uplinks) > 1:
        names = ", ".join(uplink.name for uplink in desired.uplinks)
        yield info(
            "terway-several-uplinks",
            SUBJECT,
            f"terway-qos has one total for {names} together; ceilings are not moved with the traffic",
        )
    pods = [pod for pod in desired.pods if desired.enabled or pod.is_limited]
    yield from _pods(
        "terway-pod-without-cgroup", [pod for pod in pods if not pod.cgroup], "have no cgroup (yet)"
    )
    yield from _pods("terway-rules-not-enforced", [pod for pod in pods if _has_rules(pod)], "have rules")
    slow = [pod for pod in pods if _is_slow(pod)]
    yield from _pods("terway-limit-too-small", slow, f"have limits under {format_bandwidth(LEAST_BPS)}bit/s")


def lowered(wanted: Rows, written: Rows) -> Iterator[Finding]:
    """Where ceilings are written lower than asked, because the reader would refuse the file."""
    for direction in Direction:
        levels = [
            level for level in lowered_levels(wanted[direction], written[direction]) if level is not Level.L0
        ]
        if levels:
            yield info(
                "terway-ceiling-lowered",
                f"{SUBJECT} {direction.value}",
                f"the ceilings of L1 and L2 are asked to be {_ceilings(wanted[direction])}, "
                "written lower: terway-qos refuses more than the total of "
                f"{_text(wanted[direction].total)} for both together; they move with the traffic",
                hint="nothing to do; ceilings of L1 and L2 that together stay under the total are written as asked",
            )


def _impossible(direction: Direction, row: Row) -> Finding:
    needed = row.levels.l1.low + row.levels.l2.low
    return error(
        "terway-not-writable",
        f"{SUBJECT} {direction.value}",
        f"the guarantees of L1 and L2, at least {_text(SMALLEST_RATE)} each, need {_text(needed)} of a total of "
        f"{_text(row.total)}; terway-qos would refuse the file, so the last one stays",
        hint="use the tc backend for a total this small, or lower the guarantees of L1 and L2",
    )


def _raised(direction: Direction, policy: Row, row: Row) -> Iterator[Finding]:
    """Report the values that differ from the policy because of `SMALLEST_RATE`."""
    subject = f"{SUBJECT} {direction.value}"
    cause = f"terway-qos treats a rate under {_text(SMALLEST_RATE)} as unlimited"
    if changes := _changes(policy.levels.map(lambda one: one.low), row.levels.map(lambda one: one.low)):
        hint = f"guarantee every level {_text(SMALLEST_RATE)} or more, or use the tc backend"
        yield warning(
            "terway-guarantee-adjusted", subject, f"{cause}; guarantees written: {changes}", hint=hint
        )
    if changes := _changes(policy.levels.map(lambda one: one.high), row.levels.map(lambda one: one.high)):
        hint = "use the tc backend for rates this small"
        yield warning("terway-ceiling-too-small", subject, f"{cause}; ceilings written: {changes}", hint=hint)


def _changes(old: PerLevel[int], new: PerLevel[int]) -> str:
    return ", ".join(
        f"{level.name} {_text(new[level])} instead of {_text(old[level])}"
        for level in Level
        if new[level] != old[level]
    )


def _pods(code: str, pods: Sequence[DesiredPod], what: str) -> Iterator[Finding]:
    if pods:
        names = ", ".join(pod.name for pod in pods[:MOST_NAMES])
        more = f" and {len(pods) - MOST_NAMES} more" if len(pods) > MOST_NAMES else ""
        yield warning(
            code,
            SUBJECT,
            f"not enforced by terway-qos: {names}{more} {what}",
            hint="use the tc backend where this matters",
        )


def _has_rules(pod: DesiredPod) -> bool:
    return bool(pod.rules.tx or pod.rules.rx)


def _is_slow(pod: DesiredPod) -> bool:
    return any(limit is not None and limit < LEAST_BPS for limit in (pod.limits_bps.tx, pod.limits_bps.rx))


def _ceilings(row: Row) -> str:
    return f"{_text(row.levels.l1.high)} and {_text(row.levels.l2.high)}"


def _text(bytes_per_second: int) -> str:
    return f"{format_bandwidth(bits_per_s(bytes_per_second))}bit/s"
