"""How much of the inputs is final. This one value guards every deletion while a source is missing."""

from __future__ import annotations

import enum
from dataclasses import replace

from netqos.model.desired import DesiredState


class Completeness(enum.Flag):
    """The parts of the inputs that are final: whatever such a part does not mention may be changed or deleted.

    `POLICY` covers the levels and totals (the NodeSLO and the Node), and `PODS` the list of pods.
    """

    NONE = 0
    POLICY = 1
    PODS = 2
    ALL = POLICY | PODS


def with_completeness(state: DesiredState, completeness: Completeness) -> DesiredState:
    """Return `state` with the two fields through which the plugin API exposes `completeness`."""
    return replace(
        state, complete=completeness is Completeness.ALL, is_policy_known=Completeness.POLICY in completeness
    )
