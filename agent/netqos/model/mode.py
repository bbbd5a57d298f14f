"""Whether the agent enforces its desired state, or only observes the traffic."""

from __future__ import annotations

import enum

MODE_LABEL = "netqos.koordinator.sh/mode"
"""The Node's label that overrides `node.mode`."""


class Mode(enum.Enum):
    """The agent's mode. An observing agent has no object in the kernel."""

    ENFORCE = "enforce"
    OBSERVE = "observe"
