"""The keys of a NodeSLO spec that netqos reads, in the maps that it shares with other Koordinator features.

An unknown key in these maps may belong to another feature, so only near misses and misplaced keys are reported.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import reduce
from itertools import islice

from netqos.koordinator import nodeslo_shapes
from netqos.koordinator.nodeslo_shapes import CLASSES, KEYS
from netqos.model.health import Finding, warning
from netqos.model.inputs import LevelPolicy
from netqos.model.texts import format_value
from netqos.parsing.issues import MAX_UNKNOWN_KEYS, Code, Issues, Path, path_text, similar_key
from netqos.parsing.plain_numbers import plain_number_warning, separator_warning
from netqos.parsing.trees import Tree, section

_CLASSES = tuple(name for names in CLASSES.values() for name in names)

SHARED_MAPS: Mapping[tuple[str, ...], tuple[str, ...]] = {
    (): ("resourceQOSStrategy", "systemStrategy", "networkQOSStrategy"),
    ("systemStrategy",): ("totalNetworkBandwidth",),
    ("resourceQOSStrategy",): ("policies", *_CLASSES),
    ("resourceQOSStrategy", "policies"): ("netQOSPolicy",),
    **{("resourceQOSStrategy", name): ("networkQOS",) for name in _CLASSES},
}
"""The path of each shared map below the spec, and the keys that netqos reads there."""

_PARENTS = {
    **{key: path[-1] if path else "" for path, keys in SHARED_MAPS.items() for key in keys},
    **dict.fromkeys(KEYS, "networkQOS"),
    "networkQOS": "a class such as beClass",
}
_TOTALS = (
    ("systemStrategy", "totalNetworkBandwidth"),
    *(("networkQOSStrategy", "nodeBandwidthLimit", "hw", key) for key in ("tx", "rx")),
)
_MAX_COMPARED_KEYS = 64
_SIMILARITY = 0.8


def ignored_keys(spec: Tree, path: Path, subject: Callable[[Path], str]) -> Iterator[Finding]:
    """Warn about misspelt and wrongly indented keys in the spec at `path`. `subject` names the place of a key."""
    for place, advice in islice(_suspects(spec, path), MAX_UNKNOWN_KEYS):
        message = f"{path_text(place[:-1])}: key {format_value(place[-1])} is ignored; {advice}"
        yield warning(Code.UNKNOWN_KEY.value, subject(place), message, hint="correct or remove it")


def _suspects(spec: Tree, path: Path) -> Iterator[tuple[Path, str]]:
    for inner, known in SHARED_MAPS.items():
        values: object = spec
        for step in inner:
            values = values.get(step) if isinstance(values, Mapping) else None
        for key in map(str, islice(values, _MAX_COMPARED_KEYS) if isinstance(values, Mapping) else ()):
            if key in known:
                continue
            # The top of the configuration's `policy` has an `enable` of its own.
            if inner and key in _PARENTS:
                yield (*path, *inner, key), f"it belongs directly under {_PARENTS[key] or path_text(path)}"
            elif close := similar_key(key, known, cutoff=_SIMILARITY):
                yield (*path, *inner, key), f"did you mean {close}?"


def spec_notices(spec: Tree, path: Path, subject: Callable[[Path], str]) -> Iterator[Finding]:
    """Yield the warnings about a NodeSLO's spec, which is at `path`. `subject` names the place of a key."""
    yield from ignored_keys(spec, path, subject)
    for holder, keys in _amount_keys():
        values = _map_at(spec, holder)
        for key in keys if values.get("enable") is not False else ():
            value = values.get(key)
            place = (*path, *holder, key)
            # A number without quotes is a percentage or Mbit/s in these shapes; only a string is bits per second.
            text = value if isinstance(value, str) else None
            if finding := plain_number_warning(text, subject=subject(place), source=path_text(place)):
                yield finding
    for total in _TOTALS:
        value = _map_at(spec, total[:-1]).get(total[-1])
        place = (*path, *total)
        if finding := separator_warning(value, subject=subject(place), source=path_text(place)):
            yield finding
    if _is_lsr_ignored(spec):
        place = (*path, "resourceQOSStrategy", "lsrClass", "networkQOS")
        yield warning(
            "lsr-class-ignored",
            subject(place),
            f"{path_text(place)}: ignored, because LSR and LS pods share level L1 and lsClass has other values",
            hint="put the values for L1 into lsClass, and remove networkQOS from lsrClass",
        )


def _amount_keys() -> Iterator[tuple[tuple[str, ...], tuple[str, ...]]]:
    """Yield the path of each map in a spec that holds amounts, with their keys."""
    for level, names in nodeslo_shapes.CLASSES.items():
        yield ("networkQOSStrategy", "nodeBandwidthLimit", level.name.lower()), nodeslo_shapes.LEVEL_KEYS
        for name in names:
            yield ("resourceQOSStrategy", name, "networkQOS"), nodeslo_shapes.AMOUNT_KEYS


def _is_lsr_ignored(spec: Tree) -> bool:
    """Koordinator's default, an `lsrClass` that is disabled, is not reported; nor is one equal to `lsClass`."""
    ls, lsr = (_map_at(spec, ("resourceQOSStrategy", name)) for name in ("lsClass", "lsrClass"))
    if ls.get("networkQOS") is None:
        return False
    used, ignored = (
        nodeslo_shapes.parse_class(_map_at(qos_class, ("networkQOS",)), (), Issues())
        for qos_class in (ls, lsr)
    )
    return ignored not in (used, LevelPolicy(), LevelPolicy(enabled=False))


def _map_at(tree: Tree, keys: tuple[str, ...]) -> Tree:
    return reduce(lambda inner, key: section(inner, key, (), Issues()), keys, tree)
