"""When the bridge ports are needed."""

from __future__ import annotations

import pytest

from netqos.linux.network.topology import Device
from netqos_tc.kernel.bridge_ports import has_blocked_port
from netqos_tc.model.topology import Hook

DEVICES = {
    2: Device(name="up0"),
    5: Device(name="cni0", kind="bridge"),
    6: Device(name="br6", kind="bridge"),
    11: Device(name="veth11", kind="veth", master=5),
    12: Device(name="veth12", kind="veth", master=5),
    13: Device(name="veth13", kind="veth", master=6),
}
STALE, REACHABLE = 4, 2


@pytest.mark.parametrize(
    ("hooks", "reported"),
    [
        ({}, False),
        ({11: Hook(has_clsact=True)}, False),
        ({2: Hook(has_ingress=True)}, False),
        ({11: Hook(has_ingress=True)}, True),
    ],
)
def test_ports_are_needed_only_if_one_cannot_be_redirected(hooks: dict[int, Hook], reported: bool) -> None:
    assert has_blocked_port(DEVICES, hooks) is reported
