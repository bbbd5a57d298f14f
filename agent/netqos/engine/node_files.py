"""Render the `node` and `pods` files that other programs read. A result of None means: delete the file.

Bandwidths in the files are bytes per second. Keys have a fixed order, and `pods` has one line per pod, sorted by UID,
so that versions are easy to diff. Each file ends in a newline.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence

from netqos.koordinator.rules import normal_form
from netqos.model.desired import Band, DesiredPod, DesiredState
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level, PerLevel
from netqos.model.quantities import bytes_per_s

PRIORITY_WHEN_OFF = 0


def node_file(desired: DesiredState) -> bytes | None:
    """Render the totals and the guarantees and ceilings of L1 and L2; None if no direction has levels.

    If only one direction has levels, the other gets zeros, which readers treat as unlimited.
    """
    both = (desired.directions.tx, desired.directions.rx)
    if not desired.enabled or all(desired_direction.levels is None for desired_direction in both):
        return None
    values = dict(_node_values(desired))
    return f"{json.dumps(values)}\n".encode()


class PodLines:
    """A cache of each pod's rendered line, valid while its `DesiredPod` is the same object."""

    def __init__(self) -> None:
        self._cache: dict[PodUid, tuple[DesiredPod, bool, str]] = {}

    def write(self, pods: Sequence[DesiredPod], *, is_shaped: bool) -> list[str]:
        """Return one line per pod, in order, and evict all other pods."""
        self._cache = {pod.uid: self._render(pod, is_shaped=is_shaped) for pod in pods}
        return [line for _, _, line in self._cache.values()]

    def _render(self, pod: DesiredPod, *, is_shaped: bool) -> tuple[DesiredPod, bool, str]:
        cached = self._cache.get(pod.uid)
        if cached is not None and cached[0] is pod and cached[1] is is_shaped:
            return cached
        return pod, is_shaped, f"{json.dumps(pod.uid)}: {json.dumps(_entry(pod, is_shaped=is_shaped))}"


def pods_file(desired: DesiredState, lines: PodLines | None = None) -> bytes | None:
    """Render every pod with its level and rules.

    With network QoS off, only limited pods are listed, and the result is None if there are none. `lines` caches
    unchanged pods between calls.
    """
    listed = (pod for pod in desired.pods if desired.enabled or pod.is_limited)
    pods = sorted(listed, key=lambda pod: pod.uid)
    if not pods and not desired.enabled:
        return None
    written = (lines or PodLines()).write(pods, is_shaped=desired.enabled)
    return "{{\n{}\n}}\n".format(",\n".join(written)).encode() if pods else b"{}\n"


def _node_values(desired: DesiredState) -> Iterator[tuple[str, int]]:
    for direction in Direction:
        shaped = desired.directions[direction]
        total_bps = shaped.total_bps if shaped.levels is not None else None
        yield f"hw_{direction.value}_bps_max", bytes_per_s(total_bps or 0)
    for direction in Direction:
        yield from _level_values(direction, desired.directions[direction].levels)


def _level_values(direction: Direction, levels: PerLevel[Band] | None) -> Iterator[tuple[str, int]]:
    for level in (Level.L1, Level.L2):
        name = f"{level.name.lower()}_{direction.value}_bps"
        yield f"{name}_min", 0 if levels is None else bytes_per_s(levels[level].guarantee_bps)
        yield f"{name}_max", 0 if levels is None else bytes_per_s(levels[level].ceiling_bps)


def _entry(pod: DesiredPod, *, is_shaped: bool) -> dict[str, object]:
    return {
        "cgroup": pod.cgroup or "",
        "priority": pod.level.value if is_shaped else PRIORITY_WHEN_OFF,
        "pod": pod.name,
        "podUID": pod.uid,
        "qos-config": normal_form(pod.rules, pod.limits_bps),
    }
