"""Workload rules as nft text, checked literally and against a model of packet matching."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from ipaddress import ip_address, ip_network

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.model.levels import Direction
from netqos.model.rules import IpMatch, Match, PortMatch, PortRange, Protocol, Rule
from netqos_tc.classifier import matches as classifier_matches
from netqos_tc.classifier import rules as pod_rules
from netqos_tc.model.handles import RULES_MAP
from netqos_tc.model.keys import RulesKey, SetKey
from netqos_tc.model.specs import ChainSpec, RuleSpec, RulesSpec, SetSpec

TX, RX = Direction.TX, Direction.RX
KEY = RulesKey(TX, 0x1001)
WEB_PORTS = PortMatch(
    ranges=(PortRange(low=80, high=80), PortRange(low=8000, high=8100)), protocol=Protocol.TCP
)


def texts(*items: tuple[Rule, int], direction: Direction = TX) -> tuple[str, ...]:
    return pod_rules.rules_spec(direction, "uid", items, is_addressed=False).texts


def plain_texts(*items: tuple[Rule, int], direction: Direction) -> tuple[str, ...]:
    """Return the rules with each set name replaced by its values."""
    spec = pod_rules.rules_spec(direction, "uid", items, is_addressed=False)
    known = {
        f"@{key.name}": f"{{ {', '.join(set_spec.values)} }}"
        for key, set_spec in pod_rules.sets_of([spec]).items()
        if isinstance(key, SetKey) and isinstance(set_spec, SetSpec)
    }
    return tuple(" ".join(known.get(word, word) for word in text.split()) for text in spec.texts)


@pytest.mark.parametrize(
    ("rule", "minor", "direction", "expected"),
    [
        (Rule(matches=(IpMatch(),)), 0, TX, ["return"]),
        (Rule(matches=()), 0x1002, RX, ["meta priority set 4e52:1002 return"]),
        (
            Rule(matches=(WEB_PORTS,)),
            0x1002,
            TX,
            [
                "meta l4proto tcp th dport 80 meta priority set 4e51:1002 return",
                "meta l4proto tcp th dport 8000-8100 meta priority set 4e51:1002 return",
            ],
        ),
        (
            Rule(matches=(PortMatch(ranges=(PortRange(low=53, high=53),)),), dscp=46),
            0,
            RX,
            [
                f"meta nfproto ipv{version} meta l4proto {protocol} th sport 53 {ip} dscp set 46 return"
                for version, ip in ((4, "ip"), (6, "ip6"))
                for protocol in ("tcp", "udp")
            ],
        ),
        (
            Rule(matches=(IpMatch(networks=("10.0.0.0/9", "10.128.0.0/9", "192.0.2.7/32", "fd00::/8")),)),
            0,
            TX,
            ["ip daddr 10.0.0.0/8 return", "ip daddr 192.0.2.7 return", "ip6 daddr fd00::/8 return"],
        ),
        (Rule(matches=(IpMatch(networks=("0.0.0.0/0",)),)), 0, RX, ["meta nfproto ipv4 return"]),
        (
            Rule(
                matches=(
                    PortMatch(
                        ranges=tuple(PortRange(low=port, high=port) for port in (82, 80, 81, 84)),
                        protocol=Protocol.UDP,
                    ),
                )
            ),
            0,
            TX,
            ["meta l4proto udp th dport 80-82 return", "meta l4proto udp th dport 84 return"],
        ),
        (Rule(matches=(PortMatch(ranges=()),)), 0x1002, TX, []),
        (
            Rule(matches=(PortMatch(ranges=(PortRange(low=0, high=80), PortRange(low=81, high=65535))),)),
            0,
            TX,
            ["meta l4proto tcp return", "meta l4proto udp return"],
        ),
        (Rule(matches=(IpMatch(networks=("10.0.0.0/8",)), IpMatch(networks=("fd00::/8",)))), 0x1002, TX, []),
    ],
)
def test_a_rule_as_nft_text(rule: Rule, minor: int, direction: Direction, expected: list[str]) -> None:
    assert list(texts((rule, minor), direction=direction)) == expected


LISTS = Rule(
    matches=(
        IpMatch(networks=("10.1.0.0/16", "10.2.0.0/16", "10.4.0.0/16")),
        PortMatch(ranges=tuple(PortRange(low=port, high=port) for port in (22, 80, 443))),
    )
)


def test_long_lists_become_sets_named_after_their_values() -> None:
    spec = pod_rules.rules_spec(TX, "uid", [(LISTS, 0)], is_addressed=False)
    made = {
        key.name: classifier_matches.create_set_script(key, set_spec) for key, set_spec in spec.sets.items()
    }
    networks, protocols, ports = made
    assert spec.texts == (f"ip daddr @{networks} meta l4proto @{protocols} th dport @{ports} return",)
    assert [text.partition(" { ")[2] for text in made.values()] == [
        "typeof ip saddr; flags constant, interval; elements = { 10.1.0.0/16, 10.2.0.0/16, 10.4.0.0/16 }; }\n",
        "typeof meta l4proto; flags constant; elements = { tcp, udp }; }\n",
        "typeof th sport; flags constant; elements = { 22, 80, 443 }; }\n",
    ]
    assert all(map(classifier_matches.is_set, made))
    assert not any(map(classifier_matches.is_set, ("__set1", "tx4", "s123", "sABCDEF0123456789")))
    other = pod_rules.rules_spec(RX, "other", [(replace(LISTS, dscp=10), 0x1002)], is_addressed=True)
    assert other.sets == spec.sets
    longer = replace(
        LISTS, matches=(LISTS.matches[0], PortMatch(ranges=tuple(map(one_port, range(1, 9, 2)))))
    )
    assert (
        len(spec.sets.keys() & pod_rules.rules_spec(TX, "uid", [(longer, 0)], is_addressed=False).sets.keys())
        == 2
    )


def one_port(port: int) -> PortRange:
    return PortRange(low=port, high=port)


def test_outer_tunnel_packets_skip_the_rules() -> None:
    spec = pod_rules.rules_spec(TX, "uid", [(Rule(matches=()), 0)], is_addressed=True)
    assert spec.texts == ("fib saddr type local return", "return")
    assert pod_rules.rules_spec(RX, "uid", [(Rule(matches=()), 0)], is_addressed=True).texts == ("return",)


def test_comments_encode_index_class_and_text() -> None:
    rules = [(Rule(matches=(WEB_PORTS,)), 0x1002), (Rule(matches=(), dscp=10), 0), (Rule(matches=()), 0xFFFE)]
    spec = pod_rules.rules_spec(TX, "uid", rules, is_addressed=True)
    assert list(pod_rules.classes(spec)) == [(0, 0x1002), (0, 0x1002), (2, 0xFFFE)]
    assert not any(map(pod_rules.is_foreign, spec.comments))
    assert pod_rules.is_foreign("")
    other = pod_rules.rules_spec(TX, "uid", [(Rule(matches=(WEB_PORTS,), dscp=1), 0x1002)], is_addressed=True)
    assert not {*spec.comments[1:]} & {*other.comments[1:]}
    assert all(len(comment.encode()) < 128 for comment in spec.comments)


def test_a_chain_update_rewrites_the_verdict_element_only_if_it_is_wrong() -> None:
    old = pod_rules.rules_spec(TX, "uid", [(Rule(matches=()), 0)], is_addressed=False)
    new = pod_rules.rules_spec(TX, "uid", [(Rule(matches=()), 0x1002)], is_addressed=False)
    begin = "add chain inet netqos r1001tx\nflush chain inet netqos r1001tx\n"
    rule = f'add rule inet netqos r1001tx meta priority set 4e51:1002 return comment "{new.comments[0]}"\n'
    jump = f'add element inet netqos {RULES_MAP} {{ 4e51:1001 comment "uid" : jump r1001tx }}\n'
    deletion = f"delete element inet netqos {RULES_MAP} {{ 4e51:1001 }}\n"
    assert pod_rules.change_text(KEY, None, new) == begin + rule + jump
    assert pod_rules.change_text(KEY, old, new) == begin + rule
    assert pod_rules.change_text(KEY, RulesSpec(owner="", comments=()), new) == begin + rule + jump
    misdirected = RulesSpec(owner="to r1fffrx", comments=())
    assert pod_rules.change_text(KEY, misdirected, new) == begin + deletion + rule + jump
    assert pod_rules.change_text(KEY, old, None) == begin + deletion + "delete chain inet netqos r1001tx\n"


@given(st.text(alphabet=st.characters(codec="ascii"), min_size=1, max_size=120))
def test_owner_names_cannot_inject_commands(owner: str) -> None:
    spec = pod_rules.rules_spec(TX, owner, [], is_addressed=False)
    (line,) = [
        script_line
        for script_line in pod_rules.change_text(KEY, None, spec).splitlines()
        if "element" in script_line
    ]
    _, quoted, rest = line.split('"')
    assert (quoted, rest) == (spec.owner, " : jump r1001tx }")
    assert all(character.isalnum() or character in ":._/-" for character in quoted)


def test_chains_are_read_with_their_verdict_elements() -> None:
    own, base = (
        ChainSpec(name="r1001tx", hook=-1, priority=-1, policy=-1),
        ChainSpec(name="r1002tx", hook=4, priority=0),
    )
    foreign = ChainSpec(name="mine", hook=-1, priority=-1, policy=-1)
    assert pod_rules.chains_of([own, base, foreign]) == {own}
    rules = [
        RuleSpec(chain="r1001tx", comment="netqos 1 0 1002 0123456789abcdef"),
        RuleSpec(chain="output", comment="x"),
        RuleSpec(chain="r1001tx", comment=""),
    ]
    jumps = [(0x4E511001, "r1001tx", "uid"), (0x4E521001, "r1001tx", "uid"), (0x10001, "r1001tx", "")]
    assert pod_rules.read([own], rules, jumps) == {
        KEY: RulesSpec(owner="uid", comments=("netqos 1 0 1002 0123456789abcdef", "")),
        RulesKey(RX, 0x1001): RulesSpec(owner="to r1001tx", comments=()),
    }


@pytest.mark.parametrize("name", ["r1001", "r1001up", "r01001tx", "R1001tx", "rtx", "r10frx", "postrouting"])
def test_other_names_are_not_workload_chains(name: str) -> None:
    assert pod_rules.key_of(name) is None


@dataclass(frozen=True, slots=True)
class Packet:
    """The remote address and port of a packet. Protocols without ports still have bytes at that offset."""

    remote: str
    protocol: str
    port: int

    @property
    def version(self) -> int:
        return ip_address(self.remote).version


NETWORKS = st.sampled_from(
    [
        "10.0.0.0/8",
        "10.1.0.0/16",
        "10.1.2.3/32",
        "0.0.0.0/0",
        "fd00::/8",
        "fd00::7/128",
        "::/0",
        "192.0.2.0/25",
    ]
)
ADDRESSES = st.sampled_from(
    ["10.0.0.1", "10.1.2.3", "192.0.2.9", "192.0.2.200", "fd00::7", "fd00::8", "2001:db8::1"]
)
PORTS = st.sampled_from([0, 1, 79, 80, 81, 65535])


@st.composite
def port_ranges(draw: st.DrawFn) -> PortRange:
    low, high = sorted((draw(PORTS), draw(PORTS)))
    return PortRange(low=low, high=high)


MATCHES: st.SearchStrategy[Match] = st.builds(
    lambda some: IpMatch(networks=tuple(some)), st.lists(NETWORKS, max_size=4)
) | st.builds(
    lambda some, protocol: PortMatch(ranges=tuple(some), protocol=protocol),
    st.lists(port_ranges(), max_size=4),
    st.none() | st.sampled_from(Protocol),
)
RULES = st.builds(
    lambda some, dscp: Rule(matches=tuple(some), dscp=dscp),
    st.lists(MATCHES, max_size=3),
    st.none() | st.integers(0, 63),
)
PACKETS = st.builds(Packet, ADDRESSES, st.sampled_from(["tcp", "udp", "icmp", "sctp"]), PORTS)


def satisfies(match: Match, packet: Packet) -> bool:
    if isinstance(match, IpMatch):
        remote = ip_address(packet.remote)
        return not match.networks or any(remote in ip_network(network) for network in match.networks)
    protocols = {"tcp", "udp"} if match.protocol is None else {match.protocol.value}
    return packet.protocol in protocols and any(
        port_range.low <= packet.port <= port_range.high for port_range in match.ranges
    )


@given(st.lists(RULES, max_size=5), PACKETS, st.sampled_from(Direction))
def test_the_first_matching_rule_wins(rules: list[Rule], packet: Packet, direction: Direction) -> None:
    items = [(rule, 0x1001 + number) for number, rule in enumerate(rules)]
    first = next(
        (
            rule_and_minor
            for rule_and_minor in items
            if all(satisfies(match, packet) for match in rule_and_minor[0].matches)
        ),
        None,
    )
    expected = (None, None) if first is None else (f"{0x1001 + items.index(first):x}", first[0].dscp)
    assert evaluate(plain_texts(*items, direction=direction), packet, direction) == expected


def evaluate(lines: tuple[str, ...], packet: Packet, direction: Direction) -> tuple[str | None, int | None]:
    """Run a packet through a chain; return the minor and DSCP that it gets."""
    for line in lines:
        words = iter(line.split())
        minor, dscp = None, None
        for field in words:
            if field == "return":
                return minor, dscp
            kind = next(words)
            if kind == "dscp":
                next(words)
                dscp = int(next(words))
                assert field == {4: "ip", 6: "ip6"}[packet.version]
            elif kind == "priority":
                next(words)
                minor = next(words).partition(":")[2]
            elif not matches(f"{field} {kind}", list(values(words)), packet, direction):
                break
    return None, None


def values(words: Iterator[str]) -> Iterator[str]:
    first = next(words)
    if first != "{":
        yield first
        return
    for word in words:
        if word == "}":
            return
        yield word.removesuffix(",")


def matches(field: str, known: list[str], packet: Packet, direction: Direction) -> bool:
    """Evaluate one nft match expression."""
    address, port = ("daddr", "dport") if direction is TX else ("saddr", "sport")
    if field == "meta nfproto":
        return known == [f"ipv{packet.version}"]
    if field == "meta l4proto":
        return packet.protocol in known
    if field in {f"ip {address}", f"ip6 {address}"}:
        is_own = field == f"{ {4: 'ip', 6: 'ip6'}[packet.version] } {address}"
        return is_own and any(ip_address(packet.remote) in ip_network(network) for network in known)
    assert field == f"th {port}"
    bounds = [port_range.partition("-") for port_range in known]
    return any(int(low) <= packet.port <= int(high or low) for low, _, high in bounds)
