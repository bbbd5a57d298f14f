"""Match a pod against the selectors of `policy.batchPods`.

The agent keeps only the labels that the selectors name, so a new selector's labels are unknown until the pods have
been listed again. Say that `job-name` is replaced by `batch.kubernetes.io/job-name` while the API server is down. A
Job's pod must not rise to L1 meanwhile, and no service may fall to L2 because a label merely seems to be absent. So
each pod keeps its previous result until its labels decide.
"""

from __future__ import annotations

from collections.abc import Iterable

from netqos.koordinator.annotations import L2_NOT_GRANTED
from netqos.model.inputs import PodFacts
from netqos.model.labels import LabelSelector, format_selector


def is_exempt(facts: PodFacts) -> bool:
    """Check whether the controller has exempted a pod from the selectors, because its project does not grant L2.

    The value does not matter, because the mutating webhook notices only that the annotation is removed.
    """
    return L2_NOT_GRANTED in facts.annotations


def matching_selector(facts: PodFacts, selectors: Iterable[LabelSelector], *, previous: str) -> str:
    """Return the text of the first selector that matches, or an empty string. `previous` is the last result."""
    is_undecided = False
    for selector in selectors:
        known = [requirement for requirement in selector if requirement.key in facts.label_keys]
        if all(requirement.is_met(facts.labels) for requirement in known):
            if len(known) == len(selector):
                return format_selector(selector)
            is_undecided = True
    return previous if is_undecided else ""
