"""Sum up for how much of the last minutes one direction of the link was full, and who used it then."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from netqos.model.ids import PodUid
from netqos.model.levels import Level

HOST: Final = "the host"
TEST_LOAD: Final = "netqos's test load"
"""The user of the pods that `kubectl netqos measure` and `check` start, in place of their namespace."""

FULL_FRACTION: Final = 0.9
"""The share of its total from which a link is full. Device counters can lack the headers of segmented packets."""

_MINUTES: Final = 5
_MAX_NAMED: Final = 3
_MIN_NAMED_SHARE: Final = 0.05
_MIN_KEPT_SHARE: Final = 0.001
"""Leaving out the nearly idle pods saves most of the memory."""


class User(NamedTuple):
    """A namespace, a workload outside Kubernetes, or the host. `pod` narrows it to one pod."""

    name: str
    level: Level
    pod: PodUid | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class FullTime:
    """Of `seconds`, the link was full for `full_s`. The bytes cover the `explained_s` of it with known users.

    `bytes_by_filler` groups those intervals by the pod that had more than half of the traffic, or None if no pod had.
    """

    seconds: float = 0.0
    full_s: float = 0.0
    explained_s: float = 0.0
    bytes_by_filler: Mapping[PodUid | None, Counter[User]] = field(default_factory=dict)

    def __add__(self, other: FullTime) -> FullTime:
        merged = dict(self.bytes_by_filler)
        for filler, user_bytes in other.bytes_by_filler.items():
            merged[filler] = merged.get(filler, Counter()) + user_bytes
        return FullTime(
            seconds=self.seconds + other.seconds,
            full_s=self.full_s + other.full_s,
            explained_s=self.explained_s + other.explained_s,
            bytes_by_filler=merged,
        )

    @property
    def share(self) -> float:
        """The fraction of the time in which the link was full."""
        return self.full_s / self.seconds if self.seconds else 0.0

    @property
    def user_bytes(self) -> Counter[User]:
        """The bytes of all those intervals."""
        return sum(self.bytes_by_filler.values(), Counter())

    def filled_by_others(self, pod: PodUid) -> FullTime:
        """Leave out the intervals in which this pod had most of the traffic."""
        if pod not in self.bytes_by_filler:
            return self
        others = dict(self.bytes_by_filler)
        own_fraction = others.pop(pod).total() / self.user_bytes.total()
        return FullTime(
            seconds=self.seconds,
            full_s=self.full_s * (1 - own_fraction),
            explained_s=self.explained_s * (1 - own_fraction),
            bytes_by_filler=others,
        )


Minutes = tuple[FullTime, ...]
"""The last few minutes, oldest first. The newest is still growing."""


def full_interval(seconds: float, user_bytes: Mapping[User, int]) -> FullTime:
    """Describe an interval in which the link was full. `user_bytes` is empty if its users are unknown."""
    link_bytes = sum(user_bytes.values())
    filler = next((user.pod for user, count in user_bytes.items() if 2 * count > link_bytes), None)
    kept = Counter(
        {user: count for user, count in user_bytes.items() if count > _MIN_KEPT_SHARE * link_bytes}
    )
    if not kept:
        return FullTime(seconds=seconds, full_s=seconds)
    return FullTime(seconds=seconds, full_s=seconds, explained_s=seconds, bytes_by_filler={filler: kept})


def extended(minutes: Minutes, interval: FullTime) -> Minutes:
    """Add an interval, and drop the oldest minute when a new one begins."""
    if minutes and minutes[-1].seconds < 60:
        return (*minutes[:-1], minutes[-1] + interval)
    return (*minutes, interval)[-_MINUTES:]


def by_namespace(user_bytes: Mapping[User, int]) -> Counter[User]:
    """Merge the pods of each namespace and level."""
    merged: Counter[User] = Counter()
    for user, count in user_bytes.items():
        merged[User(user.name, user.level)] += count
    return merged


def main_users(user_bytes: Mapping[User, int], *, without: PodUid | None = None) -> dict[User, float]:
    """Return the few busiest namespaces in order, each with its fraction of all bytes. One pod can be left out."""
    link_bytes = sum(user_bytes.values()) or 1
    others = {user: count for user, count in user_bytes.items() if without is None or user.pod != without}
    shares = {user: count / link_bytes for user, count in by_namespace(others).most_common(_MAX_NAMED)}
    return {user: share for user, share in shares.items() if share >= _MIN_NAMED_SHARE}
