"""The levels' guarantees under netqosd with the ebpf backend in its default modes, which need fq."""

import pytest

from netqos.model.levels import Direction, Level
from netqos.rig.bpffs import backend_sections
from netqos.rig.daemon import Daemon, document
from netqos.rig.meter import Meter
from netqos.rig.node import Rig
from netqos.rig.traffic import Traffic, arriving
from tests.rates import GSO_BYTES, assert_rates, shares

pytestmark = [pytest.mark.kernel("veth", "bpf", "fq", "nft", "tool:iperf3"), pytest.mark.timeout(180)]

M = 1_000_000
TX, RX = Direction
GUARANTEES_BPS = {TX: (50 * M, 30 * M, 20 * M), RX: (32 * M, 20 * M, 28 * M)}
SETTINGS = {
    "node": {"bandwidth": {"tx": "100M", "rx": "80M"}},
    "policy": {
        "enable": True,
        "levels": {"l1": {"txMin": "30%", "rxMin": "25%"}, "l2": {"txMin": "20%", "rxMin": "35%"}},
    },
}


@pytest.mark.serial
@pytest.mark.emulable
@pytest.mark.guarantee
def test_three_greedy_levels_get_their_guarantees_in_both_directions():
    """Senders and receivers are separate pods, because a flow's ACKs would wait behind the opposite flow."""
    pods = {f"{one.value}{level.name.lower()}": (one, level) for one in Direction for level in Level}
    with backend_sections("ebpf") as backend, Rig(pods=tuple(pods)) as rig, Traffic(rig) as traffic:
        levels = {name: level for name, (_, level) in pods.items()}
        daemon = Daemon(rig, document(rig, levels, **SETTINGS, **backend))
        assert daemon.start(timeout_s=60)["backends"]["ebpf"]["modes"] == {"tx": "edt", "rx": "hold"}
        expected = {}
        for direction, guarantees_bps in GUARANTEES_BPS.items():
            names = [name for name, (one, _) in pods.items() if one is direction]
            expected |= shares(dict(zip(names, guarantees_bps, strict=True)), burst_bytes=GSO_BYTES)
        flows = [traffic.tcp(name, streams=2, towards_pod=one is RX) for name, (one, _) in pods.items()]
        with Meter(rig.wire, {name: arriving(rig, name, one) for name, (one, _) in pods.items()}) as meter:
            for flow in flows:
                flow.start()
            assert_rates(meter, expected, settle_s=2, window_s=1)
