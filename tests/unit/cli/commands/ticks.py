"""Build the items of the control loop's stream."""

from __future__ import annotations

from dataclasses import replace

from netqos.engine.control.reasons import DecisionContext
from netqos.status.view import StreamItem


def tick(number: int, ground: DecisionContext, **changes: object) -> StreamItem[DecisionContext]:
    decision = replace(ground.decision, **changes)  # type: ignore[arg-type]
    return StreamItem(number, DecisionContext(decision, ground.policy, ground.state))
