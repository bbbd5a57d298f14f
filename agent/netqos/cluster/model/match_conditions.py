"""Translate a selector of `policy.batchPods` to CEL, so that the API server skips the updates that move no pod.

The chart builds the same text (`tools/manifests.py`), and the leader looks for it in the webhooks. The text has as few
spaces as possible, so that YAML does not fold the line into which the chart inserts it.
"""

from __future__ import annotations

import json

from netqos.model.labels import LabelRequirement, LabelSelector


def match_changed(selector: LabelSelector) -> str:
    """Build the expression for an update with which an object begins or ceases to match."""
    return f"[object,oldObject].exists_one(one,{'&&'.join(sorted(map(_is_met, selector)))})"


def _is_met(requirement: LabelRequirement) -> str:
    label = f"one.metadata.?labels[?{json.dumps(requirement.key)}]"
    values = json.dumps(sorted(requirement.values), separators=(",", ":"))
    # No label can have the value "?".
    test = f'({label}.orValue("?") in {values})' if requirement.values else f"{label}.hasValue()"
    return f"!{test}" if requirement.operator in {"NotIn", "DoesNotExist"} else test
