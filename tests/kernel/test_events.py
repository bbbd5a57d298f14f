from __future__ import annotations

import pytest

from netqos.rig.node import Rig
from testbed.checks.kernel_events import Watch

pytestmark = pytest.mark.kernel("veth", "htb", "nft")


def test_only_changes_are_counted_by_kind() -> None:
    with Rig() as rig:
        with Watch(rig.node) as quiet:
            rig.node.run(["tc", "class", "show", "dev", rig.uplink])
            rig.node.run(["nft", "list", "ruleset"])
        with Watch(rig.node) as busy:
            rig.node.run(["tc", "qdisc", "add", "dev", rig.uplink, "root", "handle", "1:", "htb"])
            rig.node.run(["tc", "class", "add", "dev", rig.uplink, "classid", "1:1", "htb", "rate", "1mbit"])
            rig.node.run(["nft", "add", "table", "inet", "x"])
            rig.node.run(["tc", "qdisc", "del", "dev", rig.uplink, "root"])
        assert quiet.counts == {}
        assert busy.counts["nft transaction"] == 1
        assert busy.counts["class told"] == 1
        assert busy.counts["qdisc deleted"] >= busy.counts["root deleted"] >= 1
