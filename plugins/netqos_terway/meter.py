"""Define the nft table that counts pods' external traffic by direction and level.

The table only counts. In the forward hook packets carry the pods' own addresses: after service DNAT and before
masquerade. Traffic between pods on this node is excluded, and host-network pods never pass the hook. Updates keep
the counters.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from ipaddress import ip_address

from netqos.model.desired import DesiredState
from netqos.model.levels import Direction, Level, PerDirection, PerLevel

TABLE = "inet netqos_meter"
LIST_TABLE = f"list table {TABLE}"
LIST_COUNTERS = f"list counters table {TABLE}"
DELETE = f"delete table {TABLE}\n"

RESET = f"add table {TABLE}\n{DELETE}"

_PROTOCOLS = {"4": "ip", "6": "ip6"}
_SIDES = {Direction.TX: ("saddr", "daddr"), Direction.RX: ("daddr", "saddr")}
_LEVEL_SETS = {f"{level.name.lower()}v{family}": (level, family) for family in _PROTOCOLS for level in Level}
"""One set per level, because a map to counters has no declaration that every nftables can read."""

Counts = PerDirection[PerLevel[int]]
"""Bytes by direction and level."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MeterSpec:
    """The level of each pod address. `is_whole` is false if parts of the table are missing."""

    levels: frozenset[tuple[str, Level]]
    is_whole: bool = True


def desired_meter(desired: DesiredState) -> MeterSpec | None:
    """Return the desired table, or None if levels are off."""
    shaped = any(
        desired_direction.levels is not None
        for desired_direction in (desired.directions.tx, desired.directions.rx)
    )
    if not desired.enabled or not shaped:
        return None
    return MeterSpec(
        levels=frozenset(
            (address, pod.level)
            for pod in desired.pods
            for text in pod.addresses
            for address in _normalized(text)
        )
    )


def _normalized(text: str) -> Iterator[str]:
    """Yield the address as nft prints it, or nothing if it is invalid and must not reach a script."""
    try:
        address = ip_address(text)
    except ValueError:
        return
    if getattr(address, "scope_id", None) is None:
        yield str(address)


def merge(observed: MeterSpec, desired: MeterSpec) -> MeterSpec:
    """Return the desired addresses plus the existing ones that they do not mention."""
    known = {address for address, _ in desired.levels}
    kept = {pair for pair in observed.levels if pair[0] not in known}
    return MeterSpec(levels=frozenset(kept | desired.levels))


def script(spec: MeterSpec) -> str:
    """Return one transaction that creates or updates the table without resetting its counters."""
    return "".join(f"{line}\n" for line in _lines(spec))


def upgrade_script(listed: Mapping[str, object]) -> str:
    """Return the commands that delete the maps and sets of release 0.2.0 from a listed table, if it has them."""
    set_names = {body.get("name") for kind, body in _objects(listed) if kind in {"map", "set"}}
    if "tx4" not in set_names:
        return ""
    names = (f"{prefix}{family}" for prefix in ("tx", "rx", "here") for family in _PROTOCOLS)
    return f"flush table {TABLE}\n" + "".join(
        f"delete set {TABLE} {name}\n" for name in names if name in set_names
    )


def _lines(spec: MeterSpec) -> Iterator[str]:
    yield f"add table {TABLE}"
    for direction in Direction:
        for level in Level:
            yield f"add counter {TABLE} {counter_name(direction, level)}"
    for name, addresses in _sets(spec.levels).items():
        yield f"add set {TABLE} {name} {{ typeof {_PROTOCOLS[name[-1]]} saddr; }}"
        yield f"flush set {TABLE} {name}"
        if addresses:
            yield f"add element {TABLE} {name} {{ {', '.join(sorted(addresses))} }}"
    yield f"add chain {TABLE} through {{ type filter hook forward priority mangle; policy accept; }}"
    yield f"flush chain {TABLE} through"
    for name, (level, family) in _LEVEL_SETS.items():
        for direction, (own, remote) in _SIDES.items():
            ip = _PROTOCOLS[family]
            counter = counter_name(direction, level)
            match = f"{ip} {own} @{name} {ip} {remote} != @pods{family}"
            yield f"add rule {TABLE} through {match} counter name {counter} accept"


def _sets(levels: frozenset[tuple[str, Level]]) -> dict[str, set[str]]:
    """Return the addresses of every set. A set's name ends with its IP version."""
    sets = {f"pods{family}": set[str]() for family in _PROTOCOLS}
    for name, (level, family) in _LEVEL_SETS.items():
        sets[name] = {
            address for address, own in levels if own is level and (":" in address) == (family == "6")
        }
        sets[f"pods{family}"] |= sets[name]
    return sets


def counter_name(direction: Direction, level: Level) -> str:
    """Return a counter's name, such as `tx_l0`."""
    return f"{direction.value}_{level.name.lower()}"


def parse_table(listed: Mapping[str, object]) -> MeterSpec:
    """Parse the JSON output of `list table`."""
    objects = _objects(listed)
    counters = {str(body.get("name")) for kind, body in objects if kind == "counter"}
    rules = sum(1 for kind, _ in objects if kind == "rule")
    sets = {
        str(body.get("name")): set(_addresses(body.get("elem"))) for kind, body in objects if kind == "set"
    }
    levels = frozenset(
        (address, level) for name, (level, _family) in _LEVEL_SETS.items() for address in sets.get(name, ())
    )
    is_whole = (
        counters == {counter_name(direction, level) for direction in Direction for level in Level}
        and rules == len(_LEVEL_SETS) * len(_SIDES)
        and all(sets.get(name) == addresses for name, addresses in _sets(levels).items())
    )
    released = (pair for kind, body in objects if kind == "map" for pair in _pairs(body.get("elem")))
    return MeterSpec(levels=levels.union(released), is_whole=is_whole)


def parse_counters(listed: Mapping[str, object]) -> Counts:
    """Parse the JSON output of `list counters`. A missing counter reads 0."""
    bytes_by_counter = {
        str(body.get("name")): body.get("bytes") for kind, body in _objects(listed) if kind == "counter"
    }

    def count(direction: Direction) -> PerLevel[int]:
        l0, l1, l2 = (bytes_by_counter.get(counter_name(direction, level)) for level in Level)
        return PerLevel(_number(l0), _number(l1), _number(l2))

    return PerDirection(tx=count(Direction.TX), rx=count(Direction.RX))


def _number(value: object) -> int:
    return value if isinstance(value, int) else 0


def _objects(listed: Mapping[str, object]) -> list[tuple[str, Mapping[str, object]]]:
    entries = listed.get("nftables")
    return [
        (kind, body)
        for entry in (entries if isinstance(entries, list) else [])
        if isinstance(entry, dict)
        for kind, body in entry.items()
        if isinstance(body, dict)
    ]


def _pairs(elements: object) -> Iterator[tuple[str, Level]]:
    """Yield the addresses in a map of release 0.2.0, each with the level in its counter's name."""
    for element in elements if isinstance(elements, list) else []:
        if isinstance(element, list) and len(element) == 2 and isinstance(element[1], str):
            level = Level.parse(element[1].rpartition("_")[2])
            if level is not None:
                yield str(element[0]), level


def _addresses(elements: object) -> Iterable[str]:
    return [str(element) for element in elements] if isinstance(elements, list) else []
