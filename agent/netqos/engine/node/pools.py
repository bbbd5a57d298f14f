"""Find the entry of `node.pools` that applies to this node, and say why another does not."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from difflib import SequenceMatcher
from typing import Final

from netqos.model.health import Finding, info, warning
from netqos.model.inputs import NodeFacts, Toggle
from netqos.model.labels import LabelRequirement
from netqos.parsing.issues import Code
from netqos.settings.values import NodePool, Settings, first_pool

_SIMILAR: Final = 0.8
"""From this similarity on, a selector's value may be a misspelling of the Node's."""


def pool_of(settings: Settings, node: NodeFacts) -> NodePool | None:
    """Return the node's entry. Unknown labels match none, or `NotIn` would select every node that is starting."""
    return None if node.labels is None else first_pool(settings.pools, dict(node.labels))


def missed_pool_findings(settings: Settings, node: NodeFacts) -> Iterator[Finding]:
    """Name the entry that comes closest, if none matches or if a wider one catches a value that looks misspelt.

    This is only an info, because `m5.large` beside `m5.xlarge` is just as likely to be meant.
    """
    if node.labels is None or settings.kubernetes.enable is Toggle.OFF:
        return
    labels = dict(node.labels)
    applied = pool_of(settings, node)
    skipped = settings.pools[: settings.pools.index(applied)] if applied else settings.pools
    if not skipped:
        return
    closest = max(skipped, key=lambda pool: _closeness(pool, labels))
    unmet = _unmet(closest, labels)
    if applied:
        named_keys = {condition.key for condition in applied.selector if condition.operator == "In"}
        if _closeness(closest, labels) < _SIMILAR or any(condition.key in named_keys for condition in unmet):
            return
    outcome = f"{applied.key} applies to this Node" if applied else "no entry matches this Node"
    differences = ", and ".join(_difference(condition, labels) for condition in unmet)
    yield info(
        "pool-not-matched",
        "node.pools",
        f"{outcome}; the closest {'earlier one ' if applied else ''}is {closest.key}, which needs {differences}",
        hint=f"if {closest.key} is meant for this Node, correct its nodeSelector or the Node's label",
    )


def _unmet(pool: NodePool, labels: Mapping[str, str]) -> list[LabelRequirement]:
    unmet = (condition for condition in pool.selector if not condition.is_met(labels))
    return sorted(unmet, key=lambda condition: (condition.key, condition.operator))


def _closeness(pool: NodePool, labels: Mapping[str, str]) -> float:
    """Return from 0 to 1 how similar the Node's values are to those of the entry's unmet conditions."""

    def similarity(condition: LabelRequirement) -> float:
        if condition.operator != "In" or condition.key not in labels:
            return 0
        actual = labels[condition.key].lower()
        return max(SequenceMatcher(a=value.lower(), b=actual).ratio() for value in condition.values)

    return min(map(similarity, _unmet(pool, labels)))


def _difference(condition: LabelRequirement, labels: Mapping[str, str]) -> str:
    values = ", ".join(map(repr, sorted(condition.values)))
    needed = " ".join(filter(None, (condition.key, condition.operator, values and f"[{values}]")))
    if condition.operator == "In" and len(condition.values) == 1:
        needed = f"{condition.key} = {values}"
    actual = repr(labels[condition.key]) if condition.key in labels else "no such label"
    return f"{needed} while the Node has {actual}"


def unused_pools_findings(settings: Settings) -> Iterator[Finding]:
    """Report pools on a host that has no Node."""
    if settings.pools and settings.kubernetes.enable is Toggle.OFF:
        yield warning(
            Code.POLICY.value,
            "node.pools",
            "no entry applies: without Kubernetes, the node has no labels",
            hint="set node.bandwidth and node.baseline instead, or kubernetes.enable: true",
        )
