"""Keep the light leaves' own rates and the pods' weights up to date, outside the plan.

Observations show such a class as it was planned, so plans and drift checks ignore its own rate or weight. A plan that
rewrites the class removes either, and so does the next daemon's first plan.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Final, NamedTuple

from netqos.errors import Retryable
from netqos.linux.netlink import NetlinkSocket
from netqos.model.levels import PerDirection
from netqos_tc.counters import ClassDump
from netqos_tc.htb import light_leaves, own_rates
from netqos_tc.htb.hierarchy import Hierarchy
from netqos_tc.htb.light_leaves import History, LeafTraffic
from netqos_tc.kernel import token_debt
from netqos_tc.kernel.cache import KernelCache
from netqos_tc.kernel.tc import htb
from netqos_tc.model.handles import kind_on
from netqos_tc.model.keys import ClassKey, Key, QueueKey
from netqos_tc.model.specs import ClassSpec, LeafQueueSpec, Spec

MIN_INTERVAL_S: Final = 0.7
"""Over a shorter interval, the rates of busy pods differ too much to tell them from light ones."""


_NO_WEIGHTS: Final[PerDirection[Mapping[int, float]]] = PerDirection(tx={}, rx={})


class _Change(NamedTuple):
    planned: ClassSpec
    applied: ClassSpec


class Balancer:
    """Writes own rates and weights. One task at a time may call it."""

    def __init__(self, route: NetlinkSocket, cache: KernelCache) -> None:
        """Start without a reading."""
        self._route = route
        self._cache = cache
        self._last: ClassDump | None = None
        self._histories: dict[int, History] = {}
        self._changes: dict[ClassKey, _Change] = {}
        self._weights = _NO_WEIGHTS
        self._in_debt: set[ClassKey] = set()

    @property
    def is_active(self) -> bool:
        """Whether a level or shared limit is full, or a class still has an own rate or a weight."""
        return bool(self._changes) or any(history.full_at_s for history in self._histories.values())

    def hide(self, specs: dict[Key, Spec]) -> None:
        """Replace the classes that have an own rate or a weight with their planned form. Forget rewritten ones."""
        self._changes = {
            key: change for key, change in self._changes.items() if specs.get(key) == change.applied
        }
        specs.update({key: change.planned for key, change in self._changes.items()})

    def skip_to(self, previous: ClassDump, *, now_s: float) -> None:
        """Start the next interval at the previous dump, if that went unused on a calm link.

        A short burst would vanish in the mean over the whole calm time.
        """
        if self.is_active or previous is self._last or now_s - previous.at_s < MIN_INTERVAL_S:
            return
        self._last = previous
        self._histories = {}

    async def balance(
        self, dump: ClassDump, trees: Mapping[int, Hierarchy], observed: Mapping[Key, Spec]
    ) -> None:
        """Add the interval since the last dump, unless it is too short, and write the own rates that change."""
        last = self._last
        if last is not None and dump.at_s - last.at_s < MIN_INTERVAL_S:
            return
        self._last = dump
        if last is None:
            return
        self._histories = {
            ifindex: light_leaves.step(
                self._histories.get(ifindex, History()),
                self._weighted(ifindex, tree),
                self._traffic(last, dump, ifindex),
                now_s=dump.at_s,
                interval_s=dump.at_s - last.at_s,
            )
            for ifindex, tree in trees.items()
        }
        await self._grant(trees, observed)

    async def set_weights(
        self,
        weights: PerDirection[Mapping[int, float]],
        trees: Mapping[int, Hierarchy],
        observed: Mapping[Key, Spec],
    ) -> None:
        """Give exactly these leaves a weight above 1, by minor."""
        if weights != _NO_WEIGHTS or self._weights != _NO_WEIGHTS:
            self._weights = weights
            await self._grant(trees, observed)

    def _weighted(self, ifindex: int, tree: Hierarchy) -> Hierarchy:
        return tree.with_weights(self._weights[kind_on(ifindex).direction])

    async def _grant(self, trees: Mapping[int, Hierarchy], observed: Mapping[Key, Spec]) -> None:
        before = self._with_own_rates()
        await self._write(dict(self._granted(trees, observed)))
        await self._clear_debts(self._with_own_rates() - (before - self._in_debt), observed)

    def _with_own_rates(self) -> set[ClassKey]:
        return set(filter(self._own_rate, self._changes))

    async def _clear_debts(self, keys: Iterable[ClassKey], observed: Mapping[Key, Spec]) -> None:
        queues = {key: observed.get(QueueKey(key.ifindex, key.minor)) for key in keys}
        try:
            self._in_debt = await token_debt.clear(
                self._route, {key: queue for key, queue in queues.items() if isinstance(queue, LeafQueueSpec)}
            )
        except Retryable:
            self._cache.invalidate()  # the next drift check repairs the leaf

    def _own_rate(self, key: ClassKey) -> int:
        change = self._changes.get(key)
        return 0 if change is None else change.applied.rate - change.planned.rate

    def _traffic(self, last: ClassDump, dump: ClassDump, ifindex: int) -> dict[int, LeafTraffic]:
        traffic = {}
        for key, now in dump.counters.items():
            before = last.counters.get(key) if key.ifindex == ifindex else None
            if before is not None and (now.sent_bytes > before.sent_bytes or now.backlog_bytes):
                rate = max(now.sent_bytes - before.sent_bytes, 0) / (dump.at_s - last.at_s)
                has_waited = now.backlog_bytes > 0 or now.drops > before.drops
                traffic[key.minor] = LeafTraffic(rate, has_waited, self._own_rate(key))
        return traffic

    def _granted(
        self, trees: Mapping[int, Hierarchy], observed: Mapping[Key, Spec]
    ) -> Iterator[tuple[ClassKey, _Change]]:
        """Leave out a class that differs from the plan, because its change is deferred or has failed."""
        for ifindex, tree in trees.items():
            applied = {
                key.minor: change.applied for key, change in self._changes.items() if key.ifindex == ifindex
            }
            history = self._histories.get(ifindex, History())
            weighted = self._weighted(ifindex, tree)
            specs = own_rates.grant(weighted, history, applied)
            for leaf, weight in weighted.weights.items():
                spec = specs.get(leaf, tree.classes[leaf])
                specs[leaf] = replace(spec, quantum=round(weight * (spec.quantum or 0)))
            for minor, spec in specs.items():
                planned = tree.classes[minor]
                if observed.get(ClassKey(ifindex, minor)) == planned != spec:
                    yield ClassKey(ifindex, minor), _Change(planned, spec)

    async def _write(self, granted: Mapping[ClassKey, _Change]) -> None:
        """Rates fall first, so that their sum stays within the budget."""
        known = {**granted, **self._changes}
        current = {
            key: change.applied if key in self._changes else change.planned for key, change in known.items()
        }
        desired = {
            key: granted[key].applied if key in granted else change.planned for key, change in known.items()
        }
        keys = [key for key in known if desired[key] != current[key]]
        keys.sort(key=lambda key: desired[key].rate - current[key].rate)
        requests = [htb.make_class(key.ifindex, key.minor, desired[key], create=False) for key in keys]
        for key, error in zip(keys, await self._route.write(requests), strict=True):
            if error is None:  # otherwise the class is gone, which the drift check finds
                self._cache.note_written(key, desired[key])
                if key in granted:
                    self._changes[key] = granted[key]
                else:
                    del self._changes[key]
