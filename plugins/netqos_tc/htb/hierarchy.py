"""Index the classes of one tree by their place below the levels."""

from __future__ import annotations

import copy
from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from functools import cached_property

from netqos_tc.htb.tree import Tree
from netqos_tc.model import handles
from netqos_tc.model.keys import ClassKey
from netqos_tc.model.specs import ClassSpec

_LEVELS = frozenset(handles.LEVELS.values())


class Hierarchy:
    """The classes of a planned tree. Each index is built on first use."""

    def __init__(self, tree: Tree) -> None:
        """`tree` must have levels."""
        self._tree = tree
        self.weights: Mapping[int, float] = {}
        """The leaves whose weight is above 1. `classes` has their planned quanta."""
        self.weighted_levels = frozenset[int]()
        """The minors of their levels."""

    @property
    def mtu(self) -> int:
        """The device's MTU."""
        assert self._tree.adjustable is not None
        return self._tree.adjustable.mtu

    @cached_property
    def classes(self) -> Mapping[int, ClassSpec]:
        """The classes by minor, without the loop's adjustments. A level has this device's part of its guarantee."""
        planned = self._tree.adjustable
        assert planned is not None
        return {
            key.minor: spec
            for key, spec in self._tree.specs.items()
            if isinstance(key, ClassKey) and isinstance(spec, ClassSpec)
        } | {minor: replace(spec, rate=spec.rate // planned.parts) for minor, spec in planned.classes.items()}

    @cached_property
    def ancestors(self) -> Mapping[int, tuple[int, ...]]:
        """The classes above each leaf of a level, from its parent up to that level."""
        paths = {minor: self._path(spec) for minor, spec in self.classes.items() if spec.prio is not None}
        return {leaf: path for leaf, path in paths.items() if path}

    @cached_property
    def leaf_rates(self) -> Mapping[int, int]:
        """The sum of the leaves' rates below each class, in bytes per second."""
        sums = Counter[int]()
        for leaf, path in self.ancestors.items():
            sums.update(dict.fromkeys(path, self.classes[leaf].rate))
        return sums

    def with_weights(self, weights: Mapping[int, float]) -> Hierarchy:
        """Return the tree as it is while these leaves have a weight."""
        own = {leaf: weight for leaf, weight in weights.items() if leaf in self.ancestors}
        if not own:
            return self
        weighted = copy.copy(self)
        weighted.weights = own
        weighted.weighted_levels = frozenset(self.ancestors[leaf][-1] for leaf in own)
        return weighted

    def is_limited(self, leaf: int) -> bool:
        """Check whether a leaf has a lower ceiling than its level: its own limit, its pod's or its shared limit."""
        return self.classes[leaf].ceil < self.classes[self.ancestors[leaf][-1]].ceil

    def _path(self, spec: ClassSpec) -> tuple[int, ...]:
        path: list[int] = []
        while (minor := handles.minor_of(spec.parent)) in self.classes:
            path.append(minor)
            if minor in _LEVELS:
                return tuple(path)
            spec = self.classes[minor]
        return ()
