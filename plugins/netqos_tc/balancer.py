"""Keep the light leaves' own rates up to date, outside the plan.

Observations show such a leaf as it was planned, so plans and drift checks ignore its own rate. A plan that rewrites
the class removes the rate, and so does the next daemon's first plan.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from netqos.linux.netlink import NetlinkSocket
from netqos_tc.counters import ClassDump
from netqos_tc.htb import light_leaves, own_rates
from netqos_tc.htb.hierarchy import Hierarchy
from netqos_tc.htb.light_leaves import History, LeafTraffic
from netqos_tc.kernel.cache import KernelCache
from netqos_tc.kernel.tc import htb
from netqos_tc.model.keys import ClassKey, Key
from netqos_tc.model.specs import ClassSpec, Spec

MIN_INTERVAL_S: Final = 0.7
"""Over a shorter interval, the rates of busy pods differ too much to tell them from light ones."""


class _Change(NamedTuple):
    planned: ClassSpec
    applied: ClassSpec


class Balancer:
    """Writes own rates. One task at a time may call it."""

    def __init__(self, route: NetlinkSocket, cache: KernelCache) -> None:
        """Start without a reading."""
        self._route = route
        self._cache = cache
        self._last: ClassDump | None = None
        self._histories: dict[int, History] = {}
        self._changes: dict[ClassKey, _Change] = {}

    @property
    def is_active(self) -> bool:
        """Whether a level or shared limit is full."""
        return any(history.full_at_s for history in self._histories.values())

    def hide(self, specs: dict[Key, Spec]) -> None:
        """Replace the classes that have an own rate with their planned form. Forget those that were rewritten."""
        self._changes = {
            key: change for key, change in self._changes.items() if specs.get(key) == change.applied
        }
        specs.update({key: change.planned for key, change in self._changes.items()})

    def add(self, reading: ClassDump, trees: Mapping[int, Hierarchy]) -> bool:
        """Add the interval since the last reading. Return False if it is too short."""
        last = self._last
        if last is not None and reading.at_s - last.at_s < MIN_INTERVAL_S:
            return False
        self._last = reading
        if last is not None:
            self._histories = {
                ifindex: light_leaves.step(
                    self._histories.get(ifindex, History()),
                    tree,
                    _traffic(last, reading, ifindex),
                    now_s=reading.at_s,
                    interval_s=reading.at_s - last.at_s,
                )
                for ifindex, tree in trees.items()
            }
        return True

    async def write(self, trees: Mapping[int, Hierarchy], observed: Mapping[Key, Spec]) -> None:
        """Write each class whose own rate changes. Rates fall first, so that their sum keeps within the budget."""
        desired = {key: change._replace(applied=change.planned) for key, change in self._changes.items()}
        for ifindex, tree in trees.items():
            desired |= self._granted(ifindex, tree, observed)

        def current(key: ClassKey) -> ClassSpec:
            return self._changes[key].applied if key in self._changes else desired[key].planned

        keys = [key for key, change in desired.items() if change.applied != current(key)]
        keys.sort(key=lambda key: desired[key].applied.rate - current(key).rate)
        requests = [
            htb.make_class(key.ifindex, key.minor, desired[key].applied, create=False) for key in keys
        ]
        for key, error in zip(keys, await self._route.write(requests), strict=True):
            if error is None:  # otherwise the class is gone, which the drift check finds
                self._cache.note_written(key, desired[key].applied)
                self._changes[key] = desired[key]
        self._changes = {
            key: change for key, change in self._changes.items() if change.applied != change.planned
        }

    def _granted(
        self, ifindex: int, tree: Hierarchy, observed: Mapping[Key, Spec]
    ) -> dict[ClassKey, _Change]:
        """Leave out a class that differs from the plan, because its change is deferred or has failed."""
        light_rates = {
            leaf: rate
            for leaf, rate in self._histories.get(ifindex, History()).light_rates.items()
            if leaf in tree.classes and observed.get(ClassKey(ifindex, leaf)) == tree.classes[leaf]
        }
        applied = {
            key.minor: change.applied for key, change in self._changes.items() if key.ifindex == ifindex
        }
        return {
            ClassKey(ifindex, leaf): _Change(tree.classes[leaf], spec)
            for leaf, spec in own_rates.grant(tree, light_rates, applied).items()
        }


def _traffic(last: ClassDump, reading: ClassDump, ifindex: int) -> dict[int, LeafTraffic]:
    traffic = {}
    for key, now in reading.counters.items():
        before = last.counters.get(key) if key.ifindex == ifindex else None
        if before is not None and now.sent_bytes > before.sent_bytes:
            rate = (now.sent_bytes - before.sent_bytes) / (reading.at_s - last.at_s)
            traffic[key.minor] = LeafTraffic(
                rate, has_waited=now.backlog_bytes > 0 or now.drops > before.drops
            )
    return traffic
