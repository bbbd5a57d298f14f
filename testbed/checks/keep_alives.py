"""Count the keep-alives of bpf/windows/gateways.h that reach a sender."""

from __future__ import annotations

import json
from collections.abc import Callable

from netqos.rig.namespaces import Namespace

_TABLE = """
table inet keep_alives {
    counter seen {}
    chain in {
        type filter hook input priority filter; tcp flags == ack tcp window 65535 counter name seen
    }
}
"""


def count_keep_alives(sender: Namespace) -> Callable[[], int]:
    """Return a function that reads the count from now on. A socket's own ACK with the largest window counts too."""
    sender.run(["nft", "-f", "-"], text=_TABLE)

    def read() -> int:
        listing = sender.run(["nft", "--json", "list", "counter", "inet", "keep_alives", "seen"]).stdout
        return int(json.loads(listing)["nftables"][-1]["counter"]["packets"])

    return read
