"""Rules and DSCP, compared with a direct reading of the rules."""

import ipaddress
import random

import pytest

from netqos.errors import Rejected
from netqos.linux.ebpf import syscall
from netqos.model.levels import Direction
from netqos.model.rules import IpMatch, PortMatch, PortRange, Protocol
from netqos_ebpf.kernel import errors
from netqos_ebpf.kernel.values import FIRST_SLOT, MAX_RULES, Mode, Policy, SlotRule, rules_digest
from testbed.bpf.programs import PASS, TCP, UDP, M, frame, run, slot

TX, RX = Direction
POD, RULE = FIRST_SLOT, FIRST_SLOT + 1
NETWORKS = (
    "0.0.0.0/0",
    "10.0.0.0/8",
    "10.1.0.0/16",
    "10.1.2.3",
    "11.0.0.0/8",
    "::/0",
    "fd00::/8",
    "fd00:1::/32",
)
REMOTES = (
    "10.1.2.3",
    "10.1.2.4",
    "10.2.0.1",
    "11.0.0.1",
    "12.0.0.1",
    "fd00:1::1",
    "fd00:2::1",
    "2001:db8::1",
)
PORTS = (0, 1, 79, 80, 81, 443, 1023, 1024, 32768, 65534, 65535)
NUMBERS = {Protocol.TCP: {TCP}, Protocol.UDP: {UDP}, None: {TCP, UDP}}


def port(number):
    return PortMatch(ranges=(PortRange(low=number, high=number),))


def dscp_after(path, data, direction=TX):
    data = run(path, "pod_to_wire" if direction is TX else "wire_to_pod", data).data
    return int.from_bytes(data[14:16], "big") >> (2 if data[14] >> 4 == 4 else 6) & 63


def random_match(chance):
    if chance.random() < 0.5:
        return IpMatch(networks=tuple(chance.sample(NETWORKS, chance.randint(0, 3))))
    ends = [sorted(chance.choices(PORTS, k=2)) for _ in range(chance.randint(1, 2))]
    ranges = tuple(PortRange(low=low, high=high) for low, high in ends)
    return PortMatch(ranges=ranges, protocol=chance.choice(list(NUMBERS)))


def satisfies(match, remote, protocol, number):
    if isinstance(match, PortMatch):
        return protocol in NUMBERS[match.protocol] and any(
            port_range.low <= number <= port_range.high for port_range in match.ranges
        )
    return not match.networks or any(
        ipaddress.ip_address(remote) in ipaddress.ip_network(network) for network in match.networks
    )


@pytest.mark.parametrize("direction", Direction)
def test_first_matching_rule_applies(path, direction):
    chance, seen = random.Random(1), set()
    for _ in range(30):
        rules = [
            SlotRule(
                matches=tuple(random_match(chance) for _ in range(chance.randint(1, 4))), dscp=position + 1
            )
            for position in range(chance.randint(1, 16))
        ]
        path.set_rules(POD, direction, rules)
        assert path.rule_digests() == {(POD, direction): rules_digest(rules)}
        for _ in range(60):
            remote, protocol, number = map(chance.choice, (REMOTES, (TCP, UDP, 132), PORTS))
            order = 1 if direction is TX else -1
            addresses = ("fd77::1" if ":" in remote else "192.0.2.1", remote)[::order]
            matching = (
                rule
                for rule in rules
                if all(satisfies(match, remote, protocol, number) for match in rule.matches)
            )
            expected = next((rule.dscp for rule in matching), 0)
            data = frame(*addresses, protocol=protocol, ports=(7, number)[::order])
            assert dscp_after(path, data, direction) == expected, (rules, remote, protocol, number)
            seen.add(expected)
    assert len(seen) > 8


def test_each_of_the_most_rules_is_found(path):
    path.set_rules(POD, TX, [SlotRule(matches=(port(n),), dscp=n) for n in range(MAX_RULES)])
    assert [dscp_after(path, frame(ports=(1, n), tos=252)) for n in range(MAX_RULES)] == list(
        range(MAX_RULES)
    )


@pytest.mark.parametrize("addresses", [("10.0.0.1", "10.0.0.2"), ("fd00::1", "fd00::2")])
def test_dscp_keeps_ecn_and_the_checksum_and_needs_the_first_fragment(path, addresses):
    path.set_rules(POD, TX, [SlotRule(matches=(port(2),), dscp=46)])
    for more in ({}, {"options": bytes([1] * 8)}, {"offset": 0}):
        marked = run(path, "pod_to_wire", frame(*addresses, tos=8 << 2 | 3, **more)).data
        assert marked == frame(*addresses, tos=46 << 2 | 3, **more)
    assert dscp_after(path, frame(*addresses, offset=100)) == 0


def test_truncated_headers_stay_in_the_pods_slot(path):
    path.set_slot(RULE, slot(parent=POD, direction=TX))
    path.set_rules(
        POD, TX, [SlotRule(matches=(port(0),), slot=RULE), SlotRule(matches=(port(2),), slot=RULE)]
    )
    for data in (frame()[:36], frame(protocol=TCP)[:40], frame("fd00::1", "fd00::2", options=b"\1")[:55]):
        assert run(path, "pod_to_wire", data).verdict == PASS
    assert list(path.counters()) == [(POD, TX)]


def test_ack_is_held_by_the_ingress_rule_of_its_connection(path):
    path.set_policy(0, RX, Policy(mode=Mode.HOLD))
    path.set_slot(RULE, slot(limit_bps=M, parent=POD, direction=RX))
    path.set_rules(POD, RX, [SlotRule(matches=(port(80),), slot=RULE)])
    run(path, "wire_to_pod", frame(protocol=TCP, ports=(80, 7), payload=1200), repeat=90)
    assert run(path, "pod_to_wire", frame(protocol=TCP, ports=(7, 80), payload=0)).tstamp
    assert not run(path, "pod_to_wire", frame(protocol=TCP, ports=(7, 81), payload=0)).tstamp
    assert {key: counters.packets for key, counters in path.counters().items()} == {
        (RULE, RX): 90,
        (POD, TX): 2,
    }


def entries(path):
    return len(list(syscall.Map(path.descriptors["nq_matches"]).keys()))


@pytest.mark.parametrize(
    "bad",
    [
        [SlotRule(matches=(), dscp=64)],
        [SlotRule(matches=(), slot=1)],
        [SlotRule(matches=(port(65536),))],
        [SlotRule(matches=(IpMatch(networks=("10.0.0/8",)),))],
        [SlotRule(matches=())] * (MAX_RULES + 1),
    ],
)
def test_bad_rules_leave_the_old_ones(path, bad):
    path.set_rules(POD, TX, [SlotRule(matches=(port(2),), dscp=9)])
    with pytest.raises(Rejected):
        path.set_rules(POD, TX, bad)
    assert dscp_after(path, frame()) == 9


def test_full_trie_leaves_the_old_rules_and_no_part_of_the_new(path):
    path.set_rules(POD, TX, [SlotRule(matches=(port(2),), dscp=9)])
    trie = syscall.Map(path.descriptors["nq_matches"])
    filler = [(160).to_bytes(4, "little") + bytes(4) + n.to_bytes(4, "big") for n in range(262144 - 5)]
    for key in filler:
        trie.set(key, b"")
    with pytest.raises(errors.MapFull):
        path.set_rules(POD, TX, [SlotRule(matches=(port(n),), dscp=1) for n in (2, 3)])
    assert dscp_after(path, frame()) == 9
    path.set_rules(POD, TX, [SlotRule(matches=(port(2),), dscp=10)])
    assert dscp_after(path, frame()) == 10


def test_deleting_a_slot_frees_its_rules(path):
    for number in range(3):
        path.set_rules(POD, TX, [SlotRule(matches=(port(number),))])
        assert entries(path) == 2
    path.delete_slot(POD)
    assert (entries(path), path.rule_digests(), path.slots()) == (0, {}, {})
