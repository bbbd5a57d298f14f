from __future__ import annotations

import json

from testbed.node.cni import NETWORKS


def test_every_network_has_its_masquerade_and_bandwidth_settings() -> None:
    settings = {
        name: [
            plugin.get("ipMasq", plugin.get("egressRate"))
            for plugin in json.loads(network.configuration())["plugins"]
        ]
        for name, network in NETWORKS.items()
    }
    assert settings == {
        "bridge": [False],
        "bridge-masquerade": [True],
        "bridge-bandwidth": [False, 9_000_000],
        "ptp": [False],
        "ptp-masquerade": [True],
    }
