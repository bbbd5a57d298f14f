"""Decide which addresses and cgroups identify a workload's packets, and report the ones that cannot. No I/O."""

from __future__ import annotations

import ipaddress
from collections.abc import Hashable
from dataclasses import dataclass, field
from functools import lru_cache

from netqos.model.desired import DesiredPod
from netqos.model.health import Finding, error, info, warning
from netqos.model.ids import WORKLOAD_PREFIX, canonical_address


def subject_of(pod: DesiredPod) -> str:
    """Return the subject of a finding about a workload."""
    return f"pod {pod.name}"


def is_matched_by_address(pod: DesiredPod) -> bool:
    """Check whether a workload has addresses of its own. One on the host network is matched by its cgroup."""
    return bool(pod.addresses) and not pod.host_network


@dataclass(slots=True)
class Claims:
    """Gives each address and cgroup to the first that claims it. `findings` collects the invalid and lost claims."""

    findings: list[Finding] = field(default_factory=list)
    _subjects: dict[Hashable, str] = field(default_factory=dict)

    def claim(self, key: Hashable, subject: str, label: str) -> bool:
        """Claim a key for `subject` and return whether it was free. `label` names the key in the finding."""
        if key not in self._subjects:
            self._subjects[key] = subject
            return True
        self.findings.append(
            error(
                "claimed-twice",
                subject,
                f"{label} already belongs to {self._subjects[key]}; its traffic is counted there",
                hint="give each address and cgroup to one workload only",
            )
        )
        return False

    def addresses(self, pod: DesiredPod) -> tuple[str, ...]:
        """Claim a workload's addresses, and return those that it gets, in canonical form."""
        subject = subject_of(pod)
        self.findings += (_bad_address(subject, text) for text in pod.addresses if not _parse(text))
        valid = dict.fromkeys(filter(None, map(_parse, pod.addresses)))
        return tuple(address for address in valid if self.claim(address, subject, f"address {address}"))


def pending(pod: DesiredPod) -> Finding:
    """Report a workload that nothing identifies yet."""
    hint = f"check its `match` in the configuration file; `netqosctl explain {pod.name}` shows the details"
    if not pod.uid.startswith(WORKLOAD_PREFIX):
        cause = f"pod has no {'cgroup v2' if pod.host_network else 'IP address'} yet"
        hint = ""
    elif not pod.host_network:
        cause = "the workload has no usable address"
    elif pod.cgroup is None:
        cause = "the workload's systemd unit is not running, or its name is misspelt"
    else:
        cause = f"the workload's cgroup {pod.cgroup} does not exist in cgroup v2"
    return info("pending", subject_of(pod), f"{cause}; its traffic is not classified", hint=hint)


def cgroup_depth(path: str) -> int:
    """Return the number of levels between the root cgroup and a path."""
    return sum(map(bool, path.split("/")))


def depth_finding(subject: str, path: str, max_depth: int) -> Finding | None:
    """Report the root cgroup, and one that is deeper than a backend can match."""
    depth = cgroup_depth(path)
    if 1 <= depth <= max_depth:
        return None
    message = f"not enforced: cgroup {path} is at depth {depth}; allowed: 1 to {max_depth}"
    return warning("not-enforced-cgroup", subject, message)


def _bad_address(subject: str, text: str) -> Finding:
    return error(
        "bad-address",
        subject,
        f"{text[:48]!r} is not a valid workload address",
        hint="correct the address in the pod or the workload's configuration",
    )


@lru_cache(maxsize=4096)
def _parse(text: str) -> str:
    """Return the canonical form of an address, or an empty string if a workload cannot have it."""
    try:
        address = ipaddress.ip_address(canonical_address(text))
    except ValueError:
        return ""
    is_reserved = address.is_unspecified or address.is_multicast or address.is_loopback or "%" in text
    return "" if is_reserved else str(address)
