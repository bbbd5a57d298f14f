"""A comparable snapshot of a node's qdiscs, nft rules, links, files and cgroups."""

from __future__ import annotations

import json
import os
import re
from dataclasses import dataclass, fields
from pathlib import Path

from netqos.errors import NetqosError
from testbed.node.machine import SHELL_UNIT
from testbed.node.real_node import RealNode, wait_until

FOLDERS = (
    "/run/netqos",
    "/run/koordinator",
    "/var/lib/netqos",
    "/etc/netqos",
    "/etc/cni",
    "/var/lib/cni",
    "/run/netns",
)
SETTLED_S = 60.0
_CNI = "/var/lib/cni/"
_IPAM_FILES = frozenset({"lock", "last_reserved_ip.0"})
"""host-local's bookkeeping files, which outlive pods."""

_LINK_KEYS = ("ifname", "mtu", "qdisc", "ifalias", "txqlen", "address", "master")


@dataclass(frozen=True, slots=True, kw_only=True)
class Footprint:
    """Sorted lines for each kind of object, so that snapshots can be compared line by line."""

    qdiscs: tuple[str, ...]
    rules: tuple[str, ...]
    links: tuple[str, ...]
    files: tuple[str, ...]
    cgroups: tuple[str, ...]

    def differences(self, later: Footprint) -> list[str]:
        """Return the lines added (+) and removed (-) in `later`."""
        diff_lines = []
        for field in fields(self):
            before = set(getattr(self, field.name))
            after = set(getattr(later, field.name))
            diff_lines += [f"- {field.name}: {line}" for line in sorted(before - after)]
            diff_lines += [f"+ {field.name}: {line}" for line in sorted(after - before)]
        return diff_lines


def footprint(node: RealNode) -> Footprint:
    """Take a snapshot of the node."""
    return Footprint(
        qdiscs=_lines(node, "tc", "qdisc", "show"),
        rules=_rules(node.node.run(["nft", "--stateless", "list", "ruleset"]).stdout),
        links=tuple(sorted(_link(link) for link in json.loads(node.node.run(["ip", "-j", "link"]).stdout))),
        files=tuple(
            sorted(file_path for folder in FOLDERS for file_path in _files(node.machine.path(folder), folder))
        ),
        cgroups=tuple(
            cgroup
            for cgroup in node.machine.cgroups()
            if not cgroup.partition(":")[2].startswith(f"/{_SHELL}")
        ),
    )


def wait_as_before(node: RealNode, before: Footprint) -> None:
    """Wait until the node matches the snapshot; raise AssertionError with the differences otherwise."""
    differences: list[str] = []

    def is_as_before() -> bool:
        differences[:] = before.differences(footprint(node))
        return not differences

    try:
        wait_until(is_as_before, "the node is as it was", SETTLED_S, pause_s=0.2)
    except NetqosError:
        raise AssertionError("left behind (+) or missing (-):\n" + "\n".join(differences)) from None


_SHELL = SHELL_UNIT.partition("/")[0]


def _lines(node: RealNode, *command: str) -> tuple[str, ...]:
    return tuple(sorted(node.node.run(list(command)).stdout.splitlines()))


def _rules(text: str) -> tuple[str, ...]:
    """Prefix each line of a ruleset with its table and chain, because lines repeat."""
    prefixed_lines = []
    place = ["", ""]
    for line in text.splitlines():
        words = line.strip()
        opened = re.match(r"(?:table|chain|map|set) (.*) \{", words)
        if opened is not None:
            place = [words, ""] if words.startswith("table") else [place[0], words]
        prefixed_lines.append(" ".join([*place, words]))
    return tuple(sorted(prefixed_lines))


def _link(link: dict[str, object]) -> str:
    return " ".join(f"{key}={link.get(key)}" for key in _LINK_KEYS)


def _files(place: Path, name: str) -> list[str]:
    return [
        f"{name}/{(Path(folder) / entry_name).relative_to(place)}"
        for folder, folders, files in os.walk(place)
        for entry_name in (*folders, *files)
        if f"{folder}/{entry_name}".partition(_CNI)[1] == ""
        or (entry_name in files and entry_name not in _IPAM_FILES)
    ]
