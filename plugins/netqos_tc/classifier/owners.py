"""Assign addresses and cgroups to their owners, as elements of the nft maps.

An owner is the name under which the kernel knows a workload (`netqos_tc.classifier.table.owner_of`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from netqos.backend import identity
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.health import Finding, warning
from netqos.model.ids import CgroupPath
from netqos.model.levels import Direction
from netqos_tc.classifier.table import CRITICAL_OWNER, owner_of
from netqos_tc.classifier.unnamed import cgroup_key
from netqos_tc.model.handles import MAJOR, major_of
from netqos_tc.model.keys import ADDRESS_MAPS, CGROUP_MAPS, ElementKey, ElementMap

_DESTINATIONS: Final = {
    ADDRESS_MAPS[Direction.TX, version]: ADDRESS_MAPS[Direction.RX, version] for version in (4, 6)
}


@dataclass(slots=True)
class Ownership:
    """The owner of each map element, and the findings from collecting them."""

    owners: dict[ElementKey, str] = field(default_factory=dict)
    identities: identity.Claims = field(default_factory=identity.Claims)

    @property
    def findings(self) -> list[Finding]:
        """The findings so far."""
        return self.identities.findings

    def add(self, key: ElementKey, owner: str, subject: str, label: str) -> None:
        """Assign an element to an owner. On a conflict the first owner keeps it."""
        if self.owners.get(key) != owner and self.identities.claim(key, subject, label):
            self.owners[key] = owner

    def of(self, owner: str) -> tuple[ElementKey, ...]:
        """Return the elements of one owner."""
        return tuple(key for key, current_owner in self.owners.items() if current_owner == owner)


@dataclass(frozen=True, slots=True, kw_only=True)
class CgroupMatchSupport:
    """The kernel's support for matching packets by cgroup.

    `min_cgroup_depth` is the smallest cgroup v2 depth that can be matched. `net_classes` holds the current
    `net_cls.classid` of each cgroup v1 directory, or None with cgroup v2.
    """

    cgroups: bool = True
    min_cgroup_depth: int = 0
    net_classes: Mapping[str, int] | None = None


def collect(desired: DesiredState, support: CgroupMatchSupport, *, ingress: bool) -> Ownership:
    """Collect all desired map elements. Critical cgroups come first, so they win conflicts.

    With `ingress`, each address gets a destination element as well as a source element.
    """
    claims = Ownership()
    for path, number in desired.critical_cgroups if support.cgroups else ():
        if identity.cgroup_depth(path) >= support.min_cgroup_depth:
            _claim_cgroup(claims, path, number, owner=CRITICAL_OWNER, subject=f"cgroup {path}")
    for pod in desired.pods:
        _claim_pod(claims, pod, support)
    if ingress:
        claims.owners |= {
            ElementKey(_DESTINATIONS[key.map], key.value): owner
            for key, owner in claims.owners.items()
            if key.map in _DESTINATIONS
        }
    return claims


def _claim_pod(claims: Ownership, pod: DesiredPod, support: CgroupMatchSupport) -> None:
    owner = owner_of(pod.uid)
    subject = identity.subject_of(pod)
    if identity.is_matched_by_address(pod):
        for address in claims.identities.addresses(pod):
            claims.owners[ElementKey(ADDRESS_MAPS[Direction.TX, 6 if ":" in address else 4], address)] = owner
    elif not pod.host_network:
        claims.findings.append(identity.pending(pod))
    elif pod.cgroup is not None and support.net_classes is not None:
        _claim_net_class(claims, pod.cgroup, support.net_classes, owner=owner, subject=subject)
    elif pod.cgroup is None or pod.cgroup_id is None:
        claims.findings.append(identity.pending(pod))
    elif support.cgroups and identity.cgroup_depth(pod.cgroup) >= support.min_cgroup_depth:
        _claim_cgroup(claims, pod.cgroup, pod.cgroup_id, owner=owner, subject=subject)
    elif support.cgroups:
        _claim_containers(claims, pod, support, owner=owner, subject=subject)
    else:
        claims.findings.append(
            warning(
                "not-enforced-cgroup",
                subject,
                "not enforced: this kernel cannot match packets by cgroup",
                hint="use Linux 5.13 or newer with CONFIG_NFT_SOCKET and CONFIG_NFT_HASH, or cgroup v1 with net_cls",
            )
        )


def _claim_net_class(
    claims: Ownership, path: CgroupPath, net_classes: Mapping[str, int], *, owner: str, subject: str
) -> None:
    """Claim a cgroup v1 directory, unless another agent has set its classid."""
    number = net_classes.get(path)
    if number is not None and (number == 0 or major_of(number) == MAJOR):
        claims.add(ElementKey(ElementMap.NC, path), owner, subject, f"cgroup {path}")
        return
    problem = "has no net_cls directory" if number is None else f"has the foreign classid {number}"
    claims.findings.append(
        warning(
            "not-enforced-cgroup",
            subject,
            f"not enforced: cgroup v1 is classified by net_cls.classid, and {path} {problem}",
            hint="boot with systemd.unified_cgroup_hierarchy=1, or stop the agent that sets this classid",
        )
    )


def _claim_containers(
    claims: Ownership, pod: DesiredPod, support: CgroupMatchSupport, *, owner: str, subject: str
) -> None:
    """Claim a pod's container cgroups, because the pod's own cgroup is too shallow to match."""
    matchable = [
        (path, number)
        for path, number in pod.inner_cgroups
        if identity.cgroup_depth(path) >= support.min_cgroup_depth
    ]
    for path, number in matchable:
        _claim_cgroup(claims, path, number, owner=owner, subject=subject)
    if not matchable:
        claims.findings.append(
            warning(
                "not-enforced-cgroup",
                subject,
                f"not enforced: from its cgroup namespace netqosd can match only cgroups at "
                f"depth {support.min_cgroup_depth} or deeper, and {pod.cgroup} has no such descendant",
                hint="run netqosd in the host's cgroup namespace (as a systemd service, or privileged)",
            )
        )


def _claim_cgroup(claims: Ownership, path: CgroupPath, number: int, *, owner: str, subject: str) -> None:
    if problem := identity.depth_finding(subject, path, max(CGROUP_MAPS)):
        claims.findings.append(problem)
    else:
        claims.add(
            ElementKey(CGROUP_MAPS[identity.cgroup_depth(path)], cgroup_key(number)),
            owner,
            subject,
            f"cgroup {path}",
        )
