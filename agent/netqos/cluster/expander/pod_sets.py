"""Name the pods of a scale-up in few bytes, because each write of a domain's status carries them. No I/O."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterable
from dataclasses import dataclass

from netqos.cluster.model.documents import Json, count, text

_DIGEST_BYTES = 4
"""Two sets of 2,000 different pods share a digest once in 1,000 times, which confuses that one pair of pods."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PodSet:
    """The digests of some pods. A watch that has reached the resourceVersion `version` has delivered them all.

    `version` is None if a pod has none, like those that the autoscaler invents for a ProvisioningRequest.
    Without it, no pod of the set is taken for deleted.
    """

    digests: frozenset[bytes] = frozenset()
    version: int | None = None


def identity(*, namespace: str, name: str, uid: str) -> str:
    """Return the text that distinguishes a pod from all others, also from a successor of the same name."""
    return f"{namespace}/{name}/{uid}"


def digest(pod_identity: str) -> bytes:
    """Return the short form of a pod's `identity`."""
    return hashlib.sha256(pod_identity.encode()).digest()[:_DIGEST_BYTES]


def union(pod_sets: Iterable[PodSet]) -> PodSet:
    """Return the pods that are in any of these sets."""
    digests: set[bytes] = set()
    versions = []
    for pods in pod_sets:
        digests |= pods.digests
        versions.append(pods.version)
    return PodSet(digests=frozenset(digests), version=newest(versions))


def newest(versions: list[int | None]) -> int | None:
    """Return the highest resourceVersion, or None if one is unknown."""
    return None if None in versions else max(filter(None, versions), default=None)


def format_pods(pods: PodSet) -> Json:
    """Return the fields of an entry of `status.scaleUps`. In a merge patch, None removes an earlier value."""
    packed = b"".join(sorted(pods.digests))
    return {"pods": base64.b64encode(packed).decode() or None, "podsVersion": pods.version}


def parse_pods(entry: object) -> PodSet:
    """Read the pods of an entry. The set is empty if the entry has no valid list."""
    try:
        packed = base64.b64decode(text(entry, "pods"), validate=True)
    except ValueError:
        return PodSet()
    digests = (packed[start : start + _DIGEST_BYTES] for start in range(0, len(packed), _DIGEST_BYTES))
    return PodSet(digests=frozenset(digests), version=count(entry, "podsVersion"))
