"""A kernel that cannot measure flows still shapes, and says what the host loses."""

import pytest

from netqos.model.levels import Level
from netqos.rig.daemon import Daemon, document
from netqos.rig.node import Rig
from testbed.namespaces.eks_node import backend_codes
from tests.system.lacking import environment_without


@pytest.mark.kernel("veth", "htb", "nft", "ifb")
def test_pods_are_classified_without_the_limit_expression():
    with Rig(("web",)) as rig:
        status = Daemon(rig, document(rig, {"web": Level.L0})).start(
            env=environment_without("limit", "dynset")
        )
        assert "no-nft-limit" in backend_codes(status)
        assert rig.pod("web").address in rig.node.run(["nft", "list", "map", "inet", "netqos", "tx4"]).stdout
