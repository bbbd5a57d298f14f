"""The keys of a NodeSLO spec that netqos reads, in the maps that it shares with other Koordinator features.

An unknown key in these maps may belong to another feature, so only near misses and misplaced keys are reported.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from itertools import islice

from netqos.model.health import Finding, warning
from netqos.model.texts import shown
from netqos.settings.issues import MOST_KEYS, Code, Path, path_text, similar_key
from netqos.settings.trees import Tree
from netqos.settings.upstream import CLASSES, KEYS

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
_MOST_COMPARED = 64
_SIMILARITY = 0.8


def ignored_keys(spec: Tree, path: Path, subject: Callable[[Path], str]) -> Iterator[Finding]:
    """Warn about misspelt and wrongly indented keys in the spec at `path`. `subject` names the place of a key."""
    for place, advice in islice(_suspects(spec, path), MOST_KEYS):
        message = f"{path_text(place[:-1])}: key {shown(place[-1])} is ignored; {advice}"
        yield warning(Code.UNKNOWN_KEY.value, subject(place), message, hint="correct or remove it")


def _suspects(spec: Tree, path: Path) -> Iterator[tuple[Path, str]]:
    for inner, known in SHARED_MAPS.items():
        values: object = spec
        for step in inner:
            values = values.get(step) if isinstance(values, Mapping) else None
        for key in map(str, islice(values, _MOST_COMPARED) if isinstance(values, Mapping) else ()):
            if key in known:
                continue
            # The top of the configuration's `policy` has an `enable` of its own.
            if inner and key in _PARENTS:
                yield (*path, *inner, key), f"it belongs directly under {_PARENTS[key] or path_text(path)}"
            elif close := similar_key(key, known, cutoff=_SIMILARITY):
                yield (*path, *inner, key), f"did you mean {close}?"
