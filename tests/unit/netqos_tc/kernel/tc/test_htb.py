"""Encoding and decoding of qdiscs, classes, filters and nft elements."""

from __future__ import annotations

import socket
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pyroute2.netlink.rtnl.tcmsg import tcmsg

from netqos.linux import netlink
from netqos.linux.netlink import Message, Request
from netqos.linux.traffic_control import tc, tc_requests
from netqos_tc.htb.tree import CONTROL_FILTERS, root_spec
from netqos_tc.kernel.nftables import nft
from netqos_tc.kernel.tc import htb, leaf_qdiscs
from netqos_tc.model import handles
from netqos_tc.model.keys import ElementKey, ElementMap, FilterKey
from netqos_tc.model.specs import ClassSpec, ElementSpec, FilterSpec, LeafQueueSpec, U32Match
from tests.unit.rawnetlink import attribute, string

IFINDEX = 7
u32 = st.integers(0, 2**32 - 1)
rates = st.integers(1, 2**40)
leaves = st.builds(
    ClassSpec,
    parent=st.just(handles.class_id(0x10)),
    rate=rates,
    ceil=rates,
    buffer=u32,
    cbuffer=u32,
    prio=st.integers(0, 7),
    quantum=u32,
)


def answer(request: Request) -> Message:
    """Turn a request into the kernel's reply."""
    (message,) = netlink.messages(request.frame(1))
    return message


def by_pyroute2(request: Request) -> tcmsg:
    decoded = tcmsg(request.frame(1))
    decoded.decode()
    return decoded


@given(leaves)
def test_a_class_reads_back(spec: ClassSpec) -> None:
    observed_class = htb.read_class(answer(htb.make_class(IFINDEX, 0x1234, spec)))
    assert (observed_class.ifindex, observed_class.minor, observed_class.spec) == (IFINDEX, 0x1234, spec)


@pytest.mark.parametrize("rate", [1, 1_250_000, 2**32 - 1, 2**32, 5_000_000_000, 50_000_000_000])
def test_pyroute2s_own_decoder_reads_the_class(rate: int) -> None:
    spec = ClassSpec(parent=0x4E510010, rate=rate, ceil=2 * rate, buffer=3, cbuffer=4, prio=2, quantum=15_000)
    decoded = by_pyroute2(htb.make_class(IFINDEX, 0x1234, spec))
    options = decoded.get_nested("TCA_OPTIONS")
    parms = options.get_attr("TCA_HTB_PARMS")
    assert (decoded["index"], decoded["handle"], decoded["parent"]) == (IFINDEX, 0x4E511234, 0x4E510010)
    assert decoded.get_attr("TCA_KIND") == "htb"
    assert parms["rate"] == min(rate, 2**32 - 1)
    assert options.get_attr("TCA_HTB_RATE64") == rate
    assert options.get_attr("TCA_HTB_CEIL64") == 2 * rate
    assert (parms["buffer"], parms["cbuffer"], parms["prio"], parms["quantum"]) == (3, 4, 2, 15_000)


def test_the_32_bit_rates_apply_without_the_64_bit_ones() -> None:
    spec = ClassSpec(parent=handles.ROOT, rate=5, ceil=6, buffer=7, cbuffer=8, prio=None, quantum=None)
    narrow = htb.htb_options(spec)[:48]
    request = tc_requests.request(
        0, 0, IFINDEX, handle=handles.class_id(handles.TOTAL), parent=handles.ROOT, options=narrow
    )
    assert htb.read_class(answer(request)).spec == spec


def test_a_top_level_class_has_the_root_as_its_parent() -> None:
    spec = ClassSpec(parent=handles.PARENT_ROOT, rate=5, ceil=6, buffer=7, cbuffer=8, prio=None, quantum=None)
    assert htb.read_class(answer(htb.make_class(IFINDEX, 1, spec))).spec.parent == handles.ROOT


@pytest.mark.parametrize(("rate", "ceil"), [(0, 5), (5, 0), (-5, 5), (5, 2**64)])
def test_invalid_rates_are_rejected_before_sending(rate: int, ceil: int) -> None:
    spec = ClassSpec(parent=handles.ROOT, rate=rate, ceil=ceil, buffer=1, cbuffer=1, prio=0, quantum=1500)
    with pytest.raises((ValueError, struct.error)):
        htb.make_class(IFINDEX, 1, spec)


def test_a_class_is_deleted_by_classid_alone() -> None:
    decoded = by_pyroute2(htb.delete_class(IFINDEX, 0x1234))
    assert (decoded["index"], decoded["handle"], decoded["attrs"]) == (IFINDEX, 0x4E511234, [])


def test_the_root_qdisc_and_its_default_class_read_back() -> None:
    qdisc = tc.decode_qdisc(htb.make_root(IFINDEX, root_spec(IFINDEX)).body)
    assert (qdisc.kind, qdisc.handle, qdisc.parent) == ("htb", handles.ROOT, handles.PARENT_ROOT)
    assert htb.read_root_spec(qdisc) == root_spec(IFINDEX)
    assert htb.read_direct_packets(qdisc.options) == 0


@given(st.integers(0, 2**32 - 1))
def test_a_leaf_qdisc_reads_back(limit: int) -> None:
    spec = LeafQueueSpec(limit=limit)
    qdisc = tc.decode_qdisc(leaf_qdiscs.make(IFINDEX, 0x1234, spec).body)
    assert qdisc.parent == handles.class_id(0x1234)
    assert leaf_qdiscs.read(qdisc.kind, qdisc.options) == spec


@pytest.mark.parametrize("preference", CONTROL_FILTERS)
def test_a_filter_reads_back_and_names_a_protocol_not_a_family(preference: int) -> None:
    spec = CONTROL_FILTERS[preference]
    entry = tc.decode_filter(htb.make_filter(IFINDEX, preference, spec).body)
    assert entry.preference == preference
    assert htb.filter_spec(entry) == spec
    info = by_pyroute2(htb.make_filter(IFINDEX, preference, spec))["info"]
    assert socket.ntohs(info & 0xFFFF) in {0x0806, 0x88CC, 0x8809, 0x0800, 0x86DD, 0x8100}
    assert info >> 16 == preference


@given(
    st.integers(0, 0xFFFF),
    st.lists(st.builds(U32Match, value=u32, mask=u32, offset=st.integers(-64, 64)), max_size=5),
)
def test_any_filter_reads_back(protocol: int, matches: list[U32Match]) -> None:
    spec = FilterSpec(protocol=protocol, matches=tuple(matches), minor=0xC)
    entry = tc.decode_filter(htb.make_filter(IFINDEX, 4, spec).body)
    assert htb.filter_spec(entry) == spec
    assert entry.chain == 0


def test_a_filter_of_another_kind_yields_only_kind_and_protocol() -> None:
    spec = FilterSpec(protocol=0x0800, matches=(), minor=0x10F)
    as_u32 = htb.make_filter(IFINDEX, 4, spec)
    as_bpf = Request(as_u32.type, as_u32.flags, as_u32.body.replace(b"u32\0", b"new\0"))
    assert htb.filter_spec(tc.decode_filter(as_bpf.body)) == FilterSpec(
        protocol=0x0800, matches=(), minor=0, kind="new"
    )


def test_a_filter_that_targets_another_tree_has_no_minor() -> None:
    request = htb.make_filter(IFINDEX, 4, CONTROL_FILTERS[4])
    managed, foreign = (struct.pack("=I", target) for target in (handles.class_id(0xC), 0x7000C))
    body = request.body.replace(managed, foreign)
    assert body != request.body
    filter_spec = htb.filter_spec(tc.decode_filter(body))
    assert filter_spec is not None
    assert (filter_spec.minor, filter_spec.matches) == (0, CONTROL_FILTERS[4].matches)


def test_filters_are_deleted_by_parent_preference_and_chain() -> None:
    request = htb.delete_filter(FilterKey(IFINDEX, 50, minor=0x10, chain=7), 0x0800)
    decoded = by_pyroute2(request)
    assert (decoded["index"], decoded["parent"]) == (IFINDEX, handles.class_id(0x10))
    assert decoded["info"] == 50 << 16 | socket.htons(0x0800)
    assert tc.decode_filter(request.body).chain == 7


@pytest.mark.parametrize(
    "key",
    [
        ElementKey(ElementMap.TX4, "10.88.0.10"),
        ElementKey(ElementMap.TX6, "fd00::1"),
        ElementKey(ElementMap.CG3, 2**31 + 7),
    ],
)
@pytest.mark.parametrize("owner", ["u", "workload:web", "x" * 120])
def test_an_element_reads_back(key: ElementKey, owner: str) -> None:
    spec = ElementSpec(minor=0x1001, owner=owner)
    assert nft.read_elements(answer(nft.add_element(key, spec))) == [(key, spec)]


@given(st.binary(max_size=200))
def test_garbage_raises_at_most_a_value_error(data: bytes) -> None:
    try:
        for message in netlink.messages(data):
            netlink.attributes(message.body)
    except ValueError:
        return


@given(
    st.lists(
        st.tuples(st.integers(1, 50), st.binary(max_size=30)), max_size=5, unique_by=lambda pair: pair[0]
    )
)
def test_attributes_read_back(pairs: list[tuple[int, bytes]]) -> None:
    packed = b"".join(attribute(kind, value) for kind, value in pairs)
    assert netlink.attributes(packed) == dict(pairs)


def test_the_extended_ack_text_is_decoded() -> None:
    request = htb.delete_class(IFINDEX, 1).frame(9)
    body = struct.pack("=i", -16) + request[:16] + string(1, "HTB class in use")
    assert netlink.error_of(Message(netlink.ERROR, 0x300, 9, body)) == (16, "HTB class in use")
    assert netlink.error_of(Message(netlink.ERROR, 0, 9, struct.pack("=i", 0) + request)) == (0, "")
