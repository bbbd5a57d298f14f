"""The label and the annotation that users set on a Node, and the detection of near misses of them."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from netqos.koordinator.pod_keys import ANNOTATION, LABEL, OWN_PREFIX
from netqos.model.health import Finding, warning
from netqos.model.mode import MODE_LABEL
from netqos.model.texts import format_value
from netqos.parsing.issues import Code, similar_key

BANDWIDTH_KEY = "node.koordinator.sh/network-bandwidth"
STATUS_KEY = f"{OWN_PREFIX}status"
"""The annotation that the agent writes with `kubernetes.publishStatus`."""

_KINDS = {MODE_LABEL: LABEL, BANDWIDTH_KEY: ANNOTATION}
_BY_NAME = {key.partition("/")[2]: key for key in _KINDS}
_SIMILARITY = 0.75


def key_findings(subject: str, labels: Collection[str], annotations: Collection[str]) -> Iterator[Finding]:
    """Report misspelt keys, unknown keys under netqos's prefix, and a label given as an annotation or the reverse."""
    for kind, keys in ((LABEL, labels), (ANNOTATION, annotations)):
        for key in sorted(keys):
            prefix, _, name = key.partition("/")
            if not _is_koordinators(prefix) or key == STATUS_KEY or _KINDS.get(key) == kind:
                continue
            ignored = f"{kind} {format_value(key)} is ignored"
            if similar := similar_key(name, _BY_NAME, cutoff=_SIMILARITY):
                intended = _BY_NAME[similar]
                message = f"{ignored}; did you mean the {_KINDS[intended]} {intended}?"
            elif key.startswith(OWN_PREFIX):
                message = f"{ignored}; allowed on a Node with this prefix: the label {MODE_LABEL}"
            else:
                continue
            yield warning(Code.UNKNOWN_KEY.value, subject, message, hint="correct or remove it")


def _is_koordinators(prefix: str) -> bool:
    """Whether a part of the prefix is "koordinator", even if misspelt."""
    return any(similar_key(part, ("koordinator",), cutoff=_SIMILARITY) for part in prefix.split("."))
