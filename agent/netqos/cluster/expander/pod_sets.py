"""Name the pods of a scale-up in few bytes, because each write of a domain's status carries them. No I/O."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterable

from netqos.cluster.model.records import Pod

_DIGEST_BYTES = 4
"""Two sets of 2,000 different pods share a digest once in 1,000 times, which confuses that one pair of pods."""


def digest(*, namespace: str, name: str, uid: str) -> bytes:
    """Return the bytes that distinguish a pod from others, also from a successor of the same name."""
    return hashlib.sha256(f"{namespace}/{name}/{uid}".encode()).digest()[:_DIGEST_BYTES]


def digest_of(pod: Pod) -> bytes:
    """Return the digest of a pod that the API server has."""
    return digest(namespace=pod.namespace, name=pod.name, uid=pod.uid)


def request_key(digests: Iterable[bytes], now_s: float) -> str:
    """Return the key of a request's reservation. A later request for the same pods gets another key."""
    return hashlib.sha256(repr(now_s).encode() + b"".join(sorted(digests))).hexdigest()[:16]


def format_pods(digests: Iterable[bytes]) -> str:
    """Pack digests into one text."""
    return base64.b64encode(b"".join(sorted(digests))).decode()


def parse_pods(packed_text: str) -> frozenset[bytes]:
    """Unpack digests. The set is empty if the text is invalid."""
    try:
        packed = base64.b64decode(packed_text, validate=True)
    except ValueError:
        return frozenset()
    return frozenset(packed[start : start + _DIGEST_BYTES] for start in range(0, len(packed), _DIGEST_BYTES))
