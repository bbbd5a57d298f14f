"""Encoding and recognizing the IFB and its redirect filters."""

from __future__ import annotations

import struct
from dataclasses import replace

import pytest
from pyroute2.netlink.rtnl.ifinfmsg import ifinfmsg
from pyroute2.netlink.rtnl.tcmsg import tcmsg

from netqos.linux import netlink
from netqos.linux.netlink import Request
from netqos.linux.network.links import Link
from netqos.linux.traffic_control import tc, tc_requests
from netqos.linux.traffic_control.tc import Filter
from netqos_tc.kernel.tc import htb
from netqos_tc.kernel.tc import redirect as kernel_redirect
from netqos_tc.model import handles
from netqos_tc.model.specs import FilterSpec, LinkSpec, RedirectSpec, U32Match

DEVICE = 12
MANAGED = RedirectSpec(target=handles.IFB_INDEX, owns_hook=True)


def answer(request: Request) -> Filter:
    """Turn a request into the kernel's reply."""
    return tc.decode_filter(request.body)


def redirect(spec: RedirectSpec = MANAGED) -> Filter:
    """Return a redirect filter as a dump shows it."""
    made, _action = kernel_redirect.make_redirect(DEVICE, spec)
    return answer(made)


@pytest.mark.parametrize("owns_hook", [True, False])
@pytest.mark.parametrize("target", [handles.IFB_INDEX, 0])
def test_a_redirect_reads_back(target: int, owns_hook: bool) -> None:
    spec = RedirectSpec(target=target, owns_hook=owns_hook)
    assert kernel_redirect.read_redirect([redirect(spec)]) == spec


@pytest.mark.parametrize("owns_hook", [True, False])
def test_a_bpf_redirect_reads_back(owns_hook: bool) -> None:
    spec = RedirectSpec(target=handles.IFB_INDEX, owns_hook=owns_hook, uses_bpf_classifier=True)
    made, _action = kernel_redirect.make_redirect(DEVICE, spec, 7)
    assert kernel_redirect.read_redirect([answer(made)]) == spec
    older = replace(answer(made), program="netqos 0")
    assert kernel_redirect.read_redirect([older]) == RedirectSpec(target=-1, owns_hook=owns_hook)


def test_pyroute2s_own_decoder_reads_the_redirect() -> None:
    made, _action = kernel_redirect.make_redirect(DEVICE, MANAGED)
    decoded = tcmsg(made.frame(1))
    decoded.decode()
    assert (decoded["index"], decoded["parent"]) == (DEVICE, 0xFFFFFFF3)
    assert decoded["info"] == 65106 << 16 | 0x0300
    assert decoded.get_attr("TCA_KIND") == "u32"
    (key,) = decoded.get_nested("TCA_OPTIONS", "TCA_U32_SEL")["keys"]
    assert (key["key_val"], key["key_mask"]) == (0, 0)


UNRECOGNIZED = RedirectSpec(target=-1, owns_hook=False, is_marked=False)


def foreign_filter(**changes: object) -> Filter:
    """Return a foreign filter with the redirect's preference."""
    spec = FilterSpec(
        protocol=tc.ALL_PROTOCOLS, matches=(U32Match(value=0, mask=0, offset=0),), minor=handles.UNKNOWN
    )
    made = htb.make_filter(DEVICE, handles.REDIRECT_PREFERENCE, replace(spec, **changes))  # type: ignore[arg-type]
    return answer(made)


@pytest.mark.parametrize("changes", [{}, {"protocol": 0x0800}, {"matches": ()}])
def test_another_filter_with_the_same_preference_is_unrecognized(changes: dict[str, object]) -> None:
    assert kernel_redirect.read_redirect([foreign_filter(**changes)]) == UNRECOGNIZED


def test_a_redirect_with_a_foreign_cookie_is_unrecognized() -> None:
    made, _action = kernel_redirect.make_redirect(DEVICE, MANAGED)
    foreign = tc.decode_filter(made.body.replace(b"netqos+hook", b"other+agent"))
    assert kernel_redirect.read_redirect([foreign]) == UNRECOGNIZED


def test_duplicates_are_counted_and_other_preferences_ignored() -> None:
    managed = redirect()
    other = answer(htb.make_filter(DEVICE, 7, FilterSpec(protocol=0x0800, matches=(), minor=1)))
    assert kernel_redirect.read_redirect([other, managed, foreign_filter(), other]) == replace(
        MANAGED, more=1
    )
    assert kernel_redirect.read_redirect([foreign_filter(), managed]) == replace(
        UNRECOGNIZED, more=1, is_marked=True, owns_hook=True
    )
    assert kernel_redirect.read_redirect([other]) is None
    assert kernel_redirect.preferences([other, managed, other]) == (7,)


def test_the_ifb_has_its_queue_length_before_it_goes_up() -> None:
    made = kernel_redirect.make_link(handles.IFB_INDEX, LinkSpec())
    created, changed = (ifinfmsg(request.frame(1)) for request in made)
    for link_message in (created, changed):
        link_message.decode()
    assert (created["index"], created["flags"] & 1, created.get_attr("IFLA_TXQLEN")) == (0x4E520000, 0, 1000)
    assert created.get_attr("IFLA_IFNAME") == "netqos-ifb"
    assert created.get_nested("IFLA_LINKINFO").get_attr("IFLA_INFO_KIND") == "ifb"
    assert (changed["flags"] & 1, changed.get_attr("IFLA_IFALIAS")) == (1, "netqos")
    assert made[0].flags & netlink.EXCLUSIVE


@pytest.mark.parametrize(
    ("link", "is_managed"),
    [
        (Link(index=handles.IFB_INDEX, name="netqos-ifb", mtu=65535, kind="ifb", alias="netqos"), True),
        (Link(index=handles.IFB_INDEX, name="netqos-ifb", mtu=65535, kind="ifb"), False),
        (Link(index=handles.IFB_INDEX, name="netqos-ifb", mtu=65535, kind="veth", alias="netqos"), False),
        (Link(index=9, name="netqos-ifb", mtu=65535, kind="ifb", alias="netqos"), False),
    ],
)
def test_the_managed_ifb_is_recognized(link: Link, is_managed: bool) -> None:
    assert (kernel_redirect.read_own_link(link) is not None) is is_managed
    is_known_by_its_tree = (link.index, link.kind) == (handles.IFB_INDEX, "ifb")
    assert (kernel_redirect.read_own_link(link, has_tree=True) is not None) is is_known_by_its_tree


def test_every_link_property_is_decoded() -> None:
    link = Link(
        index=handles.IFB_INDEX,
        name="x",
        mtu=1500,
        kind="ifb",
        alias="netqos",
        queue_length=32,
    )
    assert kernel_redirect.read_own_link(link) == LinkSpec(name="x", is_up=False, queue_length=32, mtu=1500)


def test_clsact_is_created_exclusively_and_deleted_by_parent() -> None:
    made, gone = tc_requests.make_clsact(DEVICE), tc_requests.delete_clsact(DEVICE)
    assert made.flags & netlink.EXCLUSIVE
    for request in (made, gone):
        assert struct.unpack_from("=i", request.body, 4) == (DEVICE,)
        assert struct.unpack_from("=I", request.body, 12) == (0xFFFFFFF1,)
