"""The rules for packets that reach the node's pods without crossing an uplink (`netqos.backend.other_links`)."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from netqos_tc.classifier import unnamed
from netqos_tc.classifier.matches import ip
from netqos_tc.model import handles
from netqos_tc.model.keys import OTHER_NIC_MAPS
from netqos_tc.model.specs import TableSpec

CHAIN: Final = "other_nic"


@dataclass(frozen=True, slots=True, kw_only=True)
class Arrivals:
    """`nics` and `bridges` are as in `OtherLinks`. A packet from a NIC keeps a rule's class only if that is `kept`."""

    nics: tuple[int, ...] = ()
    bridges: tuple[int, ...] = ()
    kept: tuple[int, ...] = ()

    def keeping_limits_of(self, table: TableSpec) -> Arrivals:
        """Add no NIC to an existing table and drop no class from it, because unlisted pods would lose their limits."""
        comments = "\n".join(rule.comment for rule in table.rules)
        nics = set(map(int, re.findall(r" iif (\d+)$", comments, re.MULTILINE)))
        kept = {int(minor, 16) for minor in re.findall(r" keep ([0-9a-f]{1,4})$", comments, re.MULTILINE)}
        return replace(
            self, nics=tuple(sorted(nics.intersection(self.nics))), kept=tuple(sorted(kept.union(self.kept)))
        )

    def entry_rules(self) -> Iterator[tuple[str, str]]:
        """Yield the comment and text of the rules for `inwards`."""
        for ifindex in self.bridges:
            yield (
                f"from iif {ifindex} local",
                f"{_arrives_by(ifindex)} meta priority set {_class(handles.LOCAL)} accept",
            )
        for ifindex in self.nics:
            yield f"from iif {ifindex}", f"{_arrives_by(ifindex)} goto {CHAIN}"

    def chain_rules(self, *, ruled: bool) -> Iterator[tuple[str, str]]:
        """Yield the chain's rules: apply the pod's own, then select its leaf beside the total, or no class."""
        if not self.nics:
            return
        if ruled:
            yield "rules", f"meta priority vmap @{handles.RULES_MAP}"
        for minor in self.kept:
            yield f"keep {minor:x}", f"meta priority {_class(minor)} accept"
        yield "unshaped", f"meta priority set {handles.text(handles.FROM_OTHER_NIC)}"
        for version, which in OTHER_NIC_MAPS.items():
            yield which.value, f"meta priority set {ip(version)} daddr map @{which.value}"


def _arrives_by(ifindex: int) -> str:
    return f"{unnamed.device_field('iif')} == {unnamed.device_value(ifindex)}"


def _class(minor: int) -> str:
    return handles.text(handles.KINDS.rx.class_id(minor))
