"""The ebpf backend's pure planning: modes, qdiscs, slots, devices and the order of operations."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.backend.new_devices import Pair, Stage
from netqos.errors import Rejected
from netqos.linux.network.topology import Device
from netqos.linux.traffic_control.root_qdisc import Root
from netqos.model import inputs
from netqos.model.host_ingress import DOWNLOADS_UID
from netqos.model.levels import Direction, Level, PerDirection
from netqos.model.plan import Verb
from netqos.testing import states
from netqos.testing.states import M
from netqos_ebpf.kernel.values import Mode, Program, Tunnel
from netqos_ebpf.plan import options
from netqos_ebpf.plan.diff import make_operations, touches_levels
from netqos_ebpf.plan.objects import (
    DOWNLOADS,
    DeviceKey,
    FqDeviceKey,
    FqLimitsKey,
    HookKey,
    Network,
    Observed,
    PolicyKey,
    QdiscKey,
    Queues,
    SlotKey,
    UplinkKey,
)
from netqos_ebpf.plan.slots import CAPACITY
from tests.unit.netqos_ebpf.plan.planning import (
    NODE,
    ROUTED,
    RULE,
    UPLINK,
    VETHS,
    codes,
    crowd,
    layout,
    routes,
    step,
    with_root,
)

TX, RX = Direction.TX, Direction.RX


def test_with_fq_everything_is_enforced():
    made = layout()
    assert (made.modes, made.findings) == ({TX: Mode.EDT, RX: Mode.HOLD}, [])
    assert [key for key in made.specs if isinstance(key, QdiscKey)] == [QdiscKey(UPLINK), QdiscKey(12)]
    assert made.pods[made.specs[DeviceKey(12)]].name == "batch/crunch"


def queued_devices(made):
    devices = [key.ifindex for key in made.specs if isinstance(key, FqDeviceKey)]
    assert {key.ifindex for key in made.specs if isinstance(key, QdiscKey)} <= {UPLINK, *devices}
    return devices


@pytest.mark.parametrize(
    ("settings", "is_queued"),
    [
        ({}, False),
        ({"limits_bps": PerDirection(tx=M, rx=None)}, False),
        ({"rules": PerDirection(tx=(RULE,), rx=(replace(RULE, maximum_bps=None, dscp=8),))}, False),
        ({"level": Level.L2}, True),
        ({"limits_bps": PerDirection(tx=None, rx=M)}, True),
        ({"packet_rates": PerDirection(tx=None, rx=1000)}, True),
        ({"rules": PerDirection(tx=(), rx=(RULE,))}, True),
        ({"rules": PerDirection(tx=(), rx=(replace(RULE, maximum_bps=None, level=Level.L2),))}, True),
    ],
)
def test_only_a_pod_whose_ingress_is_held_back_gets_a_queue(settings, is_queued):
    pod = replace(states.pod("api", Level.L1, addresses=("10.88.0.11",)), **settings)
    assert queued_devices(layout(replace(NODE, pods=(pod,)))) == ([11] if is_queued else [])


@pytest.mark.parametrize("given", [{"ingress": "hold"}, {"ingress": "police"}, {"has_fq": False}])
def test_no_pod_gets_a_queue_in_an_explicit_mode_or_without_fq(given):
    assert queued_devices(layout(**given)) == []


def test_a_device_gets_no_queue_while_its_cni_chain_may_run():
    observed = Observed(network=ROUTED, pairs={12: Pair(Stage.FRESH)})
    assert queued_devices(layout(observed=observed)) == []


def test_a_pod_that_only_waits_for_its_queue_is_enforced():
    observed = Observed(network=ROUTED, pairs={12: Pair(Stage.FRESH)}, needs_clsact=False)
    made = layout(observed=observed)
    assert (made.withheld, made.findings) == ({12}, [])


@pytest.mark.parametrize(
    ("name", "is_annotated", "queued"), [("cali12", True, []), ("cali12", False, [12]), ("lxc12", True, [12])]
)
def test_the_root_of_a_device_stays_free_for_calicos_limiter(name, is_annotated, queued):
    network = replace(ROUTED, devices={**ROUTED.devices, 12: replace(ROUTED.devices[12], name=name)})
    pods = tuple(replace(pod, asks_cni_for_ingress_limit=is_annotated) for pod in NODE.pods)
    assert queued_devices(layout(replace(NODE, pods=pods), network)) == queued


def test_the_root_also_stays_free_for_calico_beside_a_second_nic():
    devices = {**ROUTED.devices, 7: Device(name="up1"), 12: replace(ROUTED.devices[12], name="cali12")}
    network = Network(devices=devices, routes=routes({"10.88.0.12": 12, "192.168.7.0/24": 7}))
    pod = states.pod("prod/web", addresses=("10.88.0.12",), rx_bps=M)
    for is_annotated in (False, True):
        pods = (replace(pod, asks_cni_for_ingress_limit=is_annotated),)
        specs = layout(replace(NODE, pods=pods), network).specs
        assert specs[UplinkKey(7)].tunnel is Tunnel.OTHER_NIC
        assert (QdiscKey(12) in specs) is not is_annotated


def test_hold_takes_over_from_a_replaced_queue_while_a_source_is_missing():
    specs = dict(layout().specs)
    del specs[QdiscKey(12)]
    network = replace(ROUTED, queues={12: Queues(root=Root(kind="tbf", handle=0x10000))})
    _now, _later, after = step(replace(NODE, complete=False), Observed(ours=specs, network=network))
    assert FqDeviceKey(12) not in after.specs


def test_a_cnis_limiter_is_not_replaced_by_a_queue_even_if_its_kind_may_be_taken_over():
    network = replace(ROUTED, queues={12: Queues(root=Root(kind="tbf", handle=0x10000))})
    assert queued_devices(layout(network=network, takeover=["tbf"])) == []


def test_on_a_bridge_only_the_port_with_the_pods_address_gets_a_queue():
    ports = {ifindex: replace(device, master=5) for ifindex, device in VETHS.items()}
    devices = {UPLINK: Device(name="up0"), 5: Device(name="cni0", kind="bridge"), **ports}
    network = Network(devices=devices, routes=routes({"10.88.0.0/24": 5, "fd00:88::/64": 5}))
    pairs = {ifindex: Pair(Stage.SETTLED, frozenset({f"10.88.0.{ifindex}"})) for ifindex in ports}
    assert queued_devices(layout(observed=Observed(network=network, pairs=pairs))) == [12]


@pytest.mark.parametrize("given", [{"horizon": "30ms"}, {"ingress": "edt"}, {"ingress": "police"}])
def test_an_overload_lengthens_only_the_default_horizon_of_hold(given):
    overloaded = replace(NODE, overloading=frozenset(pod.uid for pod in NODE.pods))
    assert layout(overloaded, **given).specs == layout(**given).specs


def test_an_overload_writes_only_the_slots_of_its_causes_and_does_not_pause_the_loop():
    calm = replace(NODE, host_ingress=Level.L1)
    before = layout(calm)
    number, pod = max(before.pods.items())
    overloaded = replace(calm, overloading=frozenset({pod.uid, DOWNLOADS_UID}))
    operations, _ = make_operations(
        overloaded, layout(overloaded), Observed(ours=before.specs, network=ROUTED)
    )
    written = {operation.payload.key: operation.payload.after.is_overloading for operation in operations}
    assert written == {SlotKey(number): True, DOWNLOADS: True}
    assert not touches_levels(operations)


@pytest.mark.parametrize(
    ("given", "named"),
    [
        ({"has_fq": False}, "no fq"),
        ({"network": with_root("tbf", 0x10000)}, "tbf 1:"),
        ({"network": with_root("htb", 0x4E510000), "takeover": ["htb"]}, "tc backend"),
        ({"egress": "police", "ingress": "police"}, "backendOptions.ebpf"),
    ],
)
def test_without_fq_both_directions_are_policed_and_say_why(given, named):
    made = layout(**given)
    assert made.modes == {TX: Mode.POLICE, RX: Mode.POLICE}
    assert codes(made) == [("not-enforced-guarantees", "rx"), ("not-enforced-guarantees", "tx")]
    assert all(named in finding.message for finding in made.findings)
    assert QdiscKey(UPLINK) not in made.specs


def test_a_foreign_fq_gets_higher_limits_unless_it_may_be_replaced():
    network = with_root("mq", 0x80020000, flow_limit=100)
    made = layout(network=network)
    assert (made.modes[TX], codes(made), made.specs[FqLimitsKey(UPLINK)]) == (Mode.EDT, [], True)
    assert QdiscKey(UPLINK) not in made.specs
    assert QdiscKey(UPLINK) in layout(network=network, takeover=["fq"]).specs


def test_ingress_edt_needs_fq_on_each_pod_device():
    made = layout(
        network=replace(ROUTED, queues={12: Queues(root=Root(kind="tbf", handle=0x10000))}), ingress="edt"
    )
    assert {key.ifindex for key in made.specs if isinstance(key, QdiscKey)} == {UPLINK, 10, 11}
    assert codes(made) == [("not-enforced-ingress", "pod batch/crunch")]


@pytest.mark.parametrize(("kind", "master"), [("bridge", 5), ("veth", 0)], ids=["bridge", "cilium_host"])
def test_behind_a_gateway_device_pods_are_identified_by_address(kind, master):
    ports = {ifindex: replace(veth, master=master) for ifindex, veth in VETHS.items()}
    devices = {**ROUTED.devices, **ports, 5: Device(name="gateway", kind=kind)}
    made = layout(network=Network(devices=devices, routes=routes({"10.88.0.0/24": 5, "fd00:88::/64": 5})))
    hooked = {
        key.ifindex for key in made.specs if isinstance(key, HookKey) and key.program is Program.FROM_POD
    }
    assert hooked == set(VETHS)
    assert not any(isinstance(key, DeviceKey) for key in made.specs)
    assert codes(made) == [("source-not-verified", "gateway")]


def behind_cilium_host(addresses, kind="veth"):
    pairs = {ifindex: replace(veth, kind=kind) for ifindex, veth in VETHS.items()}
    return Network(
        devices={**ROUTED.devices, **pairs, 5: Device(name="cilium_host", kind="veth")},
        routes=routes({"10.88.0.0/24": 5, "fd00:88::/64": 5}),
        peer_addresses={
            n: frozenset(f"10.88.0.{octet}" for octet in last_octets) for n, last_octets in addresses.items()
        },
    )


@pytest.mark.parametrize(
    ("addresses", "identified", "findings"),
    [
        ({10: [10], 11: [11], 12: [12]}, {10: "prod/web", 11: "prod/db", 12: "batch/crunch"}, []),
        ({10: [10], 11: [11], 12: []}, {10: "prod/web", 11: "prod/db"}, []),
        ({10: [10], 11: [11], 12: [12, 10]}, {10: "prod/web", 11: "prod/db", 12: "batch/crunch"}, []),
        ({10: [10], 11: [11], 12: [10]}, {11: "prod/db"}, [("source-not-verified", "cilium_host")]),
    ],
    ids=["configured", "not-yet-configured", "copied-address", "only-a-copied-address"],
)
def test_without_host_routes_the_addresses_behind_a_device_identify_it(addresses, identified, findings):
    made = layout(network=behind_cilium_host(addresses))
    pod_names = {
        key.ifindex: made.pods[slot].name for key, slot in made.specs.items() if isinstance(key, DeviceKey)
    }
    assert (pod_names, codes(made)) == (identified, findings)
    assert all(HookKey(ifindex, Program.FROM_POD) in made.specs for ifindex in VETHS)


def test_a_pod_keeps_its_device_when_another_takes_its_address():
    first = layout(network=behind_cilium_host({10: [10], 11: [11], 12: [12]}))
    later = layout(
        observed=Observed(ours=first.specs, network=behind_cilium_host({10: [], 11: [11], 12: [10]}))
    )
    assert later.specs == first.specs


@pytest.mark.parametrize("within_node", [False, True])
@pytest.mark.parametrize("is_complete", [True, False])
@pytest.mark.parametrize(
    ("gateway", "table"),
    [
        ("bridge", {"192.168.7.0/24": 7}),
        ("veth", {"192.168.7.0/24": 7}),
        ("veth", {"192.168.7.0/24": 8}),
        ("veth", {"192.168.7.0/24": 7, "10.88.0.0/24": 5}),
        ("bridge", {"192.168.7.0/24": 7, "192.168.9.9": 7}),
    ],
    ids=["routed", "beside cilium_host", "below a VLAN", "a pod without a device", "with a host route"],
)
def test_another_nic_of_a_container_gets_nothing_of_a_pods_device(gateway, table, is_complete, within_node):
    pods = (states.pod("prod/web", addresses=("10.88.0.10",), tx_bps=M, rx_bps=M), NODE.pods[1])
    devices = {
        **VETHS,
        UPLINK: Device(name="up0", kind="veth", peer_namespace=0),
        5: Device(name="gateway", kind=gateway),
        7: Device(name="up1", kind="veth", peer_namespace=0),
        8: Device(name="up1.8", kind="vlan", lower=7),
    }
    network = Network(devices=devices, routes=routes({"10.88.0.10": 10, **table}))
    desired = replace(NODE, pods=pods, limits_within_node=within_node)
    observed = Observed(ours=layout(desired, network).specs, network=network)
    made = layout(replace(desired, complete=is_complete), observed=observed)
    assert observed.specs[UplinkKey(table["192.168.7.0/24"])].tunnel is Tunnel.OTHER_NIC
    assert 7 not in {key.ifindex for key in made.specs if isinstance(key, HookKey | QdiscKey)}


def test_a_pod_through_which_a_container_routes_a_network_keeps_its_programs():
    desired = replace(NODE, pods=(states.pod("prod/web", addresses=("10.88.0.10",), tx_bps=M, rx_bps=M),))
    devices = {
        **VETHS,
        UPLINK: Device(name="up0", kind="veth", peer_namespace=0),
        5: Device(name="cilium_host", kind="veth"),
    }

    def hooks(table):
        network = Network(
            devices=devices, routes=routes(table), peer_addresses={10: frozenset({"10.88.0.10"})}
        )
        return {
            key for key in layout(desired, network).specs if isinstance(key, HookKey) and key.ifindex == 10
        }

    assert hooks({"10.88.0.0/24": 5, "172.30.0.0/16": 10}) == hooks({"10.88.0.0/24": 5}) != set()


@pytest.mark.parametrize(("is_counted", "found"), [(True, []), (False, ["ebpf-ingress-may-bypass"])])
def test_a_foreign_program_on_the_uplink_warns_only_where_traffic_cannot_tell(is_counted, found):
    observed = Observed(network=replace(ROUTED, counts_peer_redirects=is_counted), shared_ingress={UPLINK})
    assert [code for code, _subject in codes(layout(observed=observed))] == found


@pytest.mark.parametrize("routed", [False, True])
def test_pods_on_netkit_are_shaped_but_not_told_apart_by_their_devices(routed):
    network = behind_cilium_host({n: [n] for n in VETHS}, "netkit")
    made = layout(network=replace(network, routes=ROUTED.routes) if routed else network)
    assert codes(made) == [("source-not-verified", "backend ebpf")]


@pytest.mark.parametrize(
    ("kind", "tunnel", "findings"),
    [("wireguard", Tunnel.WIREGUARD, []), ("tun", Tunnel.PROCESS, [("tunnel-hides-levels", "t0")])],
)
def test_a_tunnel_that_makes_new_packets_gets_both_programs_and_fq(kind, tunnel, findings):
    desired = replace(NODE, tunnels=(inputs.Tunnel(name="t0", index=7, mtu=1420, kind=kind),))
    network = replace(ROUTED, devices={**ROUTED.devices, 7: Device(name="t0", kind=kind)}, headerless={7})
    made = layout(desired, network)
    assert (made.specs[UplinkKey(7)].tunnel, made.specs[UplinkKey(7)].is_ethernet) == (tunnel, False)
    assert {QdiscKey(7), HookKey(7, Program.TO_WIRE), HookKey(7, Program.FROM_WIRE)} < made.specs.keys()
    assert codes(made) == findings
    blocked = layout(desired, replace(network, queues={7: Queues(root=Root(kind="tbf", handle=0x10000))}))
    assert ("not-enforced-guarantees", "tx") in codes(blocked)


@pytest.mark.parametrize(
    ("foreign", "is_hooked"),
    [
        ({}, False),
        ({"shared_ingress": {UPLINK}}, True),
        ({"shared_ingress": {7}}, True),
        ({"shared_egress": {7}}, True),
    ],
)
def test_an_overlay_gets_programs_only_beside_foreign_ones(foreign, is_hooked):
    network = replace(ROUTED, devices={**ROUTED.devices, 7: Device(name="vx0", kind="vxlan")})
    assert (UplinkKey(7) in layout(observed=Observed(network=network, **foreign)).specs) == is_hooked


def test_pods_that_cannot_be_shaped_are_reported():
    pods = (
        states.pod("a/macvlan", addresses=("198.18.0.9",)),
        states.pod("a/v1", host_network=True),
        replace(states.pod("a/v2", Level.L2), cgroup_id=7),
        states.pod("a/new", cgroup=None),
        states.pod("a/odd", addresses=("127.0.0.1",)),
    )
    assert codes(layout(states.node(pods), replace(ROUTED, routes=routes({"0.0.0.0/0": UPLINK})))) == [
        ("bad-address", "pod a/odd"),
        ("not-enforced-bypass", "pod a/macvlan"),
        ("not-enforced-cgroup", "pod a/v1"),
        ("pending", "pod a/new"),
        ("pending", "pod a/v2"),
    ]


def test_each_uplink_with_its_own_total_is_a_domain():
    made = layout(states.node(uplinks=(states.uplink(), states.uplink("up1", index=3, tx_bps=100 * M))))
    assert made.specs[PolicyKey(1, TX)].total_bps == 100 * M
    assert made.specs[PolicyKey(1, TX)].levels.l2.guarantee_bps == 20 * M
    many = [states.uplink(f"up{n}", index=20 + n) for n in range(9)]
    assert codes(layout(states.node(uplinks=many))) == [("ebpf-too-many-uplinks", "up8")]


def denials(made):
    return [
        code_and_subject
        for code_and_subject in codes(made)
        if code_and_subject[0].startswith(("not-enforced-no", "not-enforced-rules"))
    ]


def test_a_new_pod_takes_a_rule_s_slot_and_the_next_gets_none():
    ruled = states.pod("a/ruled", addresses=("10.88.0.10",), rules=PerDirection(tx=(RULE,), rx=()))
    _, _, observed = step(states.node([ruled, *crowd(CAPACITY - 2)]), Observed(network=ROUTED))
    before = {slot.owner: number for number, slot in observed.slots.items() if not slot.parent}
    full = states.node([ruled, *crowd(CAPACITY - 1)])
    for _ in range(2):  # a freed number is reused by the next plan
        _, _, observed = step(full, observed)
    assert denials(layout(full, observed=observed)) == [("not-enforced-rules-egress", "pod a/ruled")]
    assert before.items() < {slot.owner: number for number, slot in observed.slots.items()}.items()
    excess = layout(states.node([ruled, *crowd(CAPACITY)]), observed=observed)
    assert denials(excess)[0] == ("not-enforced-no-slot", f"pod a/p{CAPACITY - 1}")


def test_maps_and_fq_come_before_the_programs_and_go_after_them():
    created, _, observed = step(NODE, Observed(network=ROUTED))
    kinds = list(dict.fromkeys(type(operation.payload.key).__name__ for operation in created))
    assert (kinds[:3], kinds[-1]) == (["DatapathKey", "QdiscKey", "SlotKey"], "HookKey")
    deleted, _, _ = step(states.switched_off(states.node(())), observed)
    assert list(dict.fromkeys(type(operation.payload.key).__name__ for operation in deleted)) == [
        *kinds[-1:],
        *kinds[1::-1],
    ]


def test_without_the_pod_list_a_known_policy_is_applied_and_unlisted_pods_stay():
    _, _, observed = step(NODE, Observed(network=ROUTED))
    off = states.incomplete(states.switched_off(states.node(())))
    now, later, _ = step(off, observed)
    assert now == ()
    assert {concern for operation in later for concern in operation.concerns} == {"tx", "rx"}
    now, _, after = step(replace(off, is_policy_known=True), observed)
    assert {(operation.verb, type(operation.payload.key)) for operation in now} == {(Verb.CHANGE, PolicyKey)}
    assert after.slots == observed.slots
    assert SlotKey(16) in after.specs


def test_all_invalid_options_are_reported_together():
    given = {
        "mode": 1,
        "egress": "hold",
        "horizon": "0ms",
        "pinPath": "bpf",
        "takeover": ["tbff"],
        "attach": [],
    }
    with pytest.raises(Rejected) as raised:
        options.parse({**given, "ingress": "edt", "podNamespaces": "/run/netns"})
    keys = {problem.split(":")[0].split("[")[0] for problem in raised.value.problems}
    assert keys == {*given, "ingress"}
