"""Generate the nft commands that create, repair and delete the table that `table` defines."""

from __future__ import annotations

import re
from typing import Final

from netqos_tc.classifier.table import (
    CHAINS,
    has_cgroups,
    has_net_classes,
    has_sources,
    has_workload_rules,
    maps,
    min_cgroup_depth,
    rules,
)
from netqos_tc.model.handles import RULES_MAP, TABLE
from netqos_tc.model.keys import ADDRESS_MAPS
from netqos_tc.model.specs import ForeignNftObject, TableSpec

PROBE_TABLE: Final = "netqos_probe"

ELEMENT: Final = "element"
"""The kind of a foreign object that is a verdict map element for a foreign classid."""

_SAFE_NAME: Final = re.compile(r"[A-Za-z][A-Za-z0-9_.]*")
_SAFE_CLASSID: Final = re.compile(r"[0-9a-f]{1,4}:[0-9a-f]{0,4}")
_KEY_TYPES: Final = {
    one: "ipv4_addr" if version == 4 else "ipv6_addr" for (_direction, version), one in ADDRESS_MAPS.items()
}


def table_script(spec: TableSpec) -> str:
    """Return the commands that create the table described by a spec."""
    return setup_text(
        cgroups=has_cgroups(spec),
        min_cgroup_depth=min_cgroup_depth(spec),
        sources=has_sources(spec),
        net_classes=has_net_classes(spec),
        ruled=has_workload_rules(spec),
    )


def repair_text(observed: TableSpec, desired: TableSpec) -> str:
    """Return one transaction that repairs the table and keeps the elements of its maps.

    It deletes foreign objects, chains with a wrong hook, priority or policy, and maps that are no longer used. If a
    foreign name is not safe to embed in a command, the whole table is deleted and recreated.
    """
    names = sorted({*(chain.name for chain in observed.chains), *observed.chains_with_foreign_rules})
    wrong = sorted(chain.name for chain in observed.chains - desired.chains)
    text = table_script(desired)
    foreign_objects = sorted(observed.foreign_objects, key=_deletion_order)
    if not all(map(_SAFE_NAME.fullmatch, names)) or not all(map(_has_safe_name, foreign_objects)):
        return removal_text() + text
    flushes = [f"flush chain inet {TABLE} {name}\n" for name in names]
    foreign_deletes = [_removal_of(one) for one in foreign_objects]
    chain_deletes = [f"delete chain inet {TABLE} {name}\n" for name in wrong]
    map_deletes = [f"delete map inet {TABLE} {name}\n" for name in sorted(observed.maps - desired.maps)]
    return "".join([*flushes, *foreign_deletes, *chain_deletes, *map_deletes, text])


def _deletion_order(foreign: ForeignNftObject) -> tuple[bool, bool, ForeignNftObject]:
    """Sort elements and maps first, because they may reference foreign chains and objects."""
    return foreign.kind != ELEMENT, foreign.kind not in {"map", "set"}, foreign


def _has_safe_name(foreign: ForeignNftObject) -> bool:
    pattern = _SAFE_CLASSID if foreign.kind == ELEMENT else _SAFE_NAME
    return bool(foreign.kind) and pattern.fullmatch(foreign.name) is not None


def _removal_of(foreign: ForeignNftObject) -> str:
    if foreign.kind == ELEMENT:
        return f"delete element inet {TABLE} {RULES_MAP} {{ {foreign.name} }}\n"
    return f"delete {foreign.kind} inet {TABLE} {foreign.name}\n"


def setup_text(
    *,
    cgroups: bool,
    min_cgroup_depth: int = 0,
    sources: bool = True,
    net_classes: bool = False,
    ruled: bool = False,
    table: str = TABLE,
) -> str:
    """Return the commands that create the table. Existing maps keep their elements."""
    lines = [f"add table inet {table}"]
    for one in maps(cgroups=cgroups):
        key_type = _KEY_TYPES.get(one, "cgroupsv2")
        lines.append(f"add map inet {table} {one.value} {{ type {key_type} : classid; }}")
    lines.append(f"add map inet {table} {RULES_MAP} {{ type classid : verdict; }}")
    for chain, chain_spec in CHAINS.items():
        base = (
            f" {{ type filter hook {chain} priority {chain_spec.priority}; policy accept; }}"
            if chain_spec.hook >= 0
            else ""
        )
        lines += [f"add chain inet {table} {chain}{base}", f"flush chain inet {table} {chain}"]
    texts = rules(
        cgroups=cgroups,
        min_cgroup_depth=min_cgroup_depth,
        sources=sources,
        net_classes=net_classes,
        ruled=ruled,
    )
    for chain, name, text in texts:
        lines.append(f'add rule inet {table} {chain} {text} comment "{name}"')
    return "\n".join(lines) + "\n"


def removal_text(table: str = TABLE) -> str:
    """Return the command that deletes the table and its contents."""
    return f"delete table inet {table}\n"


def probe_text(*, cgroups: bool, sources: bool = False) -> str:
    """Return the commands for a table of another name, to test whether the kernel accepts the rules."""
    return setup_text(cgroups=cgroups, sources=sources, table=PROBE_TABLE)
