"""The ingress of the host's own sockets: which of it is shaped, and in which level (docs/decisions/0007).

A backend learns a connection's class when the connection sends, and looks it up when it receives. Connections that it
has not learned are never touched.
"""

from __future__ import annotations

from typing import Final

from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.ids import PodUid
from netqos.model.levels import Direction, Level

DOWNLOADS_UID: Final = PodUid("host:downloads")
"""The key of the class for the host's downloads in `Backend.counters`. No pod or workload has this UID."""

DOWNLOADS_SUBJECT: Final = "host downloads"
"""The subject of findings about that class."""

THIN_BYTES_PER_S: Final = 32_000
THIN_BURST_BYTES: Final = 32_000
"""A connection of the host counts as a download only above this rate and burst, so SSH and watches never wait."""

PULL_PORTS: Final = (80, 443, 5000)
"""The remote ports of image pulls. With `node.hostIngress: auto`, only connections to them can be downloads."""


def downloads_level(desired: DesiredState) -> Level | None:
    """Return the level of the host's downloads, or None if they get no class. Without ingress levels they get none."""
    return desired.host_ingress if desired.directions.rx.levels is not None else None


def is_shaped(pod: DesiredPod, desired: DesiredState) -> bool:
    """Check whether `pod` is a host-network workload whose ingress needs a class, whatever `node.hostIngress` says.

    An unlimited one in L0, such as the API server or the CNI's agent, gets none: unshaped traffic already counts as
    L0, and does not depend on netqos.
    """
    has_lower_level = desired.directions.rx.levels is not None and pod.level is not Level.L0
    is_limited = pod.is_held(Direction.RX) or pod.shared_bps(Direction.RX) is not None
    return pod.host_network and (has_lower_level or is_limited)
