"""A busy pod's share of a full level follows its weight, which is 1 unless the levels are shared by namespace."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from netqos.model.ids import PodUid
from netqos.model.levels import Level, PerDirection

MAX_POD_WEIGHT: Final = 128
"""With HTB, the other pods wait for a weighted pod's whole turn, so its weight must not be too high."""

_UNIT_WEIGHT: Final = 16  # bpf/weight.h


class Sharer(NamedTuple):
    """A pod's traffic in one level. Rules can move some of it to another level than the pod's."""

    uid: PodUid
    level: Level


Weights = PerDirection[Mapping[Sharer, float]]
"""The present weights that are above 1. They are in no plan."""

NO_WEIGHTS: Weights = PerDirection(tx={}, rx={})


def fixed_point(weight: float) -> int:
    """Return a weight in the form that the BPF programs read."""
    return round(weight * _UNIT_WEIGHT)
