"""The label and annotation keys that netqos reads on a pod, and the detection of near misses of them."""

from __future__ import annotations

import difflib
import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from functools import lru_cache
from itertools import chain, islice

from netqos.koordinator.annotations import (
    BANDWIDTHS,
    CALICO_BANDWIDTHS,
    EXTRA_ANNOTATIONS,
    NET_QOS_CLASS,
    NETWORK_QOS,
    QOS_CLASS,
    QOS_CONFIG,
)
from netqos.koordinator.pod_findings import MAX_POD_FINDINGS
from netqos.model.health import Finding, warning
from netqos.model.levels import Direction
from netqos.model.texts import format_value, join_alternatives
from netqos.parsing.issues import Code, similar_key

LABEL = "label"
ANNOTATION = "annotation"

_KINDS = {
    QOS_CLASS: LABEL,
    **dict.fromkeys((NET_QOS_CLASS, NETWORK_QOS, QOS_CONFIG, *EXTRA_ANNOTATIONS), ANNOTATION),
    **{
        BANDWIDTHS.format(domain=domain, word=direction.pod_word): ANNOTATION
        for domain in ("koordinator.sh", "kubernetes.io")
        for direction in Direction
    },
    **dict.fromkeys((CALICO_BANDWIDTHS.tx, CALICO_BANDWIDTHS.rx), ANNOTATION),
}
_DOMAINS = tuple(dict.fromkeys(key.partition("/")[0] for key in _KINDS))
_MAX_COMPARED_KEYS = 256
_LONGEST_KEY = 96
_SIMILARITY = 0.8

OWN_PREFIX = "netqos.koordinator.sh/"
_CONTROLLER_ANNOTATIONS = tuple(OWN_PREFIX + name for name in ("evict", "expires", "group"))
_WRITTEN_BY_NETQOS = ("netqos.koordinator.sh/heavy", "netqos.koordinator.sh/self-test")
_NEVER_REPORTED = frozenset((*_CONTROLLER_ANNOTATIONS, *_WRITTEN_BY_NETQOS))
_OWN_SYNONYMS = {"pps": "packetrate", "mbps": "bandwidth", "limit": "bandwidth", "level": "netqosclass"}
_OWN_SIMILARITY = 0.75
"""Lower than `_SIMILARITY`, because a key under netqos's prefix cannot belong to another component."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NearMiss:
    """A label or annotation (`kind`) that has no effect, and the key that was probably intended, if there is one."""

    kind: str
    key: str
    intended: str | None

    def finding(self, subject: str) -> Finding:
        """Return the warning for the pod `subject`."""
        ignored = f"{self.kind} {format_value(self.key)} is ignored"
        if self.intended is None:
            keys = sorted((*EXTRA_ANNOTATIONS, *_CONTROLLER_ANNOTATIONS))
            names = join_alternatives([key.removeprefix(OWN_PREFIX) for key in keys])
            message = f"{ignored}; allowed with this prefix: the annotation {names}"
            return warning(Code.UNKNOWN_KEY.value, subject, message, hint="correct or remove it")
        kind = _KINDS.get(self.intended, ANNOTATION)
        message = f"{ignored}; did you mean the {kind} {self.intended}?"
        hint = "correct the key" if kind == self.kind else f"set {self.intended} under metadata.{kind}s"
        return warning(Code.UNKNOWN_KEY.value, subject, message, hint=hint)


def near_misses(labels: Collection[str], annotations: Collection[str]) -> tuple[NearMiss, ...]:
    """Find misspelt keys, unknown keys under netqos's prefix, and labels given as annotations or the reverse.

    The order is stable. A copy of a key that is also in its right place is not reported: charts often write both.
    """
    given = {LABEL: labels, ANNOTATION: annotations}

    def search(kind: str) -> Iterator[NearMiss]:
        for key in sorted(islice(given[kind], _MAX_COMPARED_KEYS)):
            if (
                len(key) > _LONGEST_KEY
                or key in _NEVER_REPORTED
                or (key in _KINDS and key in given[_KINDS[key]])
            ):
                continue
            if key.lower().startswith(OWN_PREFIX):
                yield NearMiss(kind=kind, key=key, intended=_intended_by_name(key.partition("/")[2]))
            elif intended := _intended(key):
                yield NearMiss(kind=kind, key=key, intended=intended)

    return tuple(islice(chain(search(LABEL), search(ANNOTATION)), MAX_POD_FINDINGS))


@lru_cache(maxsize=2048)
def _intended(key: str) -> str | None:
    """Return the known key that `key` equals or resembles in both prefix and name."""
    prefix, slash, name = key.partition("/")
    if not slash:  # such keys belong to the user, unless only the slash is wrong
        return next((known for known in _KINDS if _letters(known) == _letters(key)), None)
    names = {
        _letters(known.partition("/")[2]): known
        for domain in _DOMAINS
        if _resembles(prefix.lower(), domain)
        for known in _KINDS
        if known.startswith(domain)
    }
    spelt_out = _letters(name).replace("pps", "packetrate")
    close = difflib.get_close_matches(spelt_out, names, n=1, cutoff=_SIMILARITY)
    return names[close[0]] if close else None


@lru_cache(maxsize=2048)
def _intended_by_name(name: str) -> str | None:
    """Return the key of netqos or Koordinator whose name resembles `name`."""
    keys = (key for key in (*_KINDS, *_CONTROLLER_ANNOTATIONS) if "koordinator.sh/" in key)
    names = {_letters(key.partition("/")[2]): key for key in keys}
    spelt_out = _letters(name)
    for synonym, word in _OWN_SYNONYMS.items():
        spelt_out = spelt_out.replace(synonym, word)
    close = similar_key(spelt_out, names, cutoff=_OWN_SIMILARITY)
    return None if close is None else names[close]


def _resembles(prefix: str, domain: str) -> bool:
    if prefix.endswith(f".{domain}"):  # a subdomain belongs to another component
        return False
    same_name = prefix.partition(".")[0] == domain.partition(".")[0]
    return same_name or bool(difflib.get_close_matches(prefix, [domain], cutoff=_SIMILARITY))


def _letters(text: str) -> str:
    return re.sub(r"[-_./]", "", text.lower())
