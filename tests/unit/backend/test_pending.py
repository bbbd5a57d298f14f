"""The finding `pending` names what is missing in the terms of the user's own input."""

from dataclasses import replace

import pytest

from netqos.backend.identity import pending
from netqos.model.levels import Level
from netqos.testing import states


@pytest.mark.parametrize(
    ("name", "fields", "missing"),
    [
        ("backup", {"host_network": True, "cgroup": None}, "systemd unit"),
        ("backup", {"host_network": True, "cgroup": "/bakup"}, "cgroup /bakup"),
        ("backup", {"host_network": False}, "usable address"),
        ("shop/web", {"host_network": True}, "cgroup v2 yet"),
        ("shop/web", {"host_network": False}, "IP address yet"),
    ],
)
def test_only_a_kubernetes_pod_is_said_to_be_on_its_way(name, fields, missing):
    finding = pending(replace(states.pod(name, Level.L2), **fields))
    assert (finding.code, missing in finding.message) == ("pending", True)
    assert ("`match`" in finding.hint) == (name == "backup")
