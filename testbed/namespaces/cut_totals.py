"""What leads to a cut of a node's total: a client that loses packets, and a cut that an earlier daemon has stored."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from netqos.engine.capacity.limits import PathLimit
from netqos.host.checkpoints import AgentCheckpoints
from netqos.host.state import StateFolder
from netqos.model.ids import IfName
from netqos.model.levels import Direction
from netqos.rig.daemon import Paths
from netqos.rig.namespaces import Namespace
from netqos.rig.node import Rig
from netqos_tc.model.handles import IFB_NAME


@contextmanager
def losing_every_40th_packet(client: Namespace, source_address: str) -> Iterator[None]:
    """Drop packets from one address as they reach the client."""
    commands = [
        "add table ip lossy",
        "add chain ip lossy in { type filter hook input priority 0; }",
        f"add rule ip lossy in ip saddr {source_address} numgen inc mod 40 0 drop",
    ]
    client.run(["nft", "; ".join(commands)])
    yield
    client.run(["nft", "delete table ip lossy"])


def store_ingress_cut(rig: Rig, limit_bps: int) -> None:
    """Make the rig's next daemon start with this confirmed limit on the ingress total of the tc backend."""
    limit = PathLimit(device=IfName(IFB_NAME), direction=Direction.RX, limit_bps=limit_bps)
    AgentCheckpoints(StateFolder(Paths(rig.folder).state)).path_limits.save((limit,))
