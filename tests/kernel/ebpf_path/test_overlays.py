"""An overlay's packet that reaches the uplink without a tag is charged by its inner source address."""

import pytest

from netqos.model.levels import Direction
from netqos_ebpf.kernel.values import FIRST_SLOT, HOST_SLOT, Mode, Policy, SlotRule
from testbed.bpf.programs import TCP, M, frame, run, slot
from tests.kernel.ebpf_path.overlays import OVERLAYS, in_udp

TX, RX = Direction


@pytest.mark.parametrize("wrap", OVERLAYS.values(), ids=list(OVERLAYS))
@pytest.mark.parametrize("addresses", [("10.0.0.1", "10.0.0.2"), ("fd00::1", "fd00::2")])
def test_data_is_charged_unchanged_and_acks_are_held(path, wrap, addresses):
    path.addresses.set(addresses[0], FIRST_SLOT)
    path.set_rules(FIRST_SLOT, TX, [SlotRule(matches=(), dscp=10)])
    data = wrap(frame(*addresses))
    assert run(path, "netqos_to_wire", data).data == data
    assert {key: counters.bytes for key, counters in path.counters().items()} == {(FIRST_SLOT, TX): len(data)}

    path.set_policy(0, RX, Policy(mode=Mode.HOLD))
    path.set_slot(FIRST_SLOT, slot(limit_bps=M))
    run(path, "wire_to_pod", frame(payload=1208), repeat=90)
    assert run(path, "netqos_to_wire", wrap(frame(*addresses, protocol=TCP, payload=0))).tstamp


@pytest.mark.parametrize(
    "data",
    [
        OVERLAYS["vxlan"](frame("10.0.0.9")),
        OVERLAYS["vxlan"](frame()[:20]),
        in_udp(bytes(8), frame()),
    ],
    ids=["other-source", "truncated", "no-overlay"],
)
def test_other_datagrams_of_a_local_socket_stay_the_hosts(path, data):
    path.addresses.set("10.0.0.1", FIRST_SLOT)
    run(path, "netqos_to_wire", data)
    assert list(path.counters()) == [(HOST_SLOT, TX)]
