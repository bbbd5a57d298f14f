"""Find the file and line of each guarantee and ceiling, so that later findings can cite them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from netqos.koordinator.nodeslo_shapes import CLASSES
from netqos.model.levels import Direction, Level
from netqos.parsing.issues import Path
from netqos.parsing.yaml import Node
from netqos.settings.values import AmountKey, Bound, FileLocation

_LEVELS_SUFFIXES = {Bound.GUARANTEE: "Min", Bound.CEILING: "Max"}
_PROPOSAL_SUFFIXES = {Bound.GUARANTEE: "Min", Bound.CEILING: ""}
_UPSTREAM_SUFFIXES = {Bound.GUARANTEE: "Request", Bound.CEILING: "Limit"}
_UPSTREAM_PREFIXES = {Direction.TX: "egress", Direction.RX: "ingress"}

Keys = Iterator[tuple[AmountKey, Path]]


def amount_locations(root: Node) -> Mapping[AmountKey, FileLocation]:
    """Return the location of each guarantee and ceiling that the files set."""
    locations = {}
    for key, path in (*_levels_paths(), *_proposal_paths(), *_upstream_paths(root)):
        node = root.get(*path)
        if node is not None and node.value is not None:
            locations[key] = FileLocation(path=path, file=node.mark.file, line=node.mark.line)
    return locations


def levels_path(level: Level, direction: Direction, bound: Bound) -> Path:
    """Return the path of an amount under `policy.levels`."""
    return ("policy", "levels", level.name.lower(), f"{direction.value}{_LEVELS_SUFFIXES[bound]}")


def _levels_paths() -> Keys:
    for key in _keys():
        yield key, levels_path(*key)


def _proposal_paths() -> Keys:
    for level, direction, bound in _keys():
        inner = ("nodeBandwidthLimit", level.name.lower(), f"{direction.value}{_PROPOSAL_SUFFIXES[bound]}")
        yield (level, direction, bound), ("policy", "networkQOSStrategy", *inner)


def _upstream_paths(root: Node) -> Keys:
    prefix = ("policy", "resourceQOSStrategy")
    for level, direction, bound in _keys():
        for name in CLASSES[level]:
            holder = root.get(*prefix, name, "networkQOS")
            if holder is not None and holder.value is not None:
                path = (
                    *prefix,
                    name,
                    "networkQOS",
                    f"{_UPSTREAM_PREFIXES[direction]}{_UPSTREAM_SUFFIXES[bound]}",
                )
                yield (level, direction, bound), path
                break


def _keys() -> Iterator[AmountKey]:
    return ((level, direction, bound) for level in Level for direction in Direction for bound in Bound)
