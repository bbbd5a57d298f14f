"""Decoding of qdiscs, filters and flowtables."""

from __future__ import annotations

import contextlib
import struct
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.linux.network import links
from netqos.linux.traffic_control import tc
from netqos.linux.traffic_control.tc import Qdisc


def attribute(kind: int, value: bytes) -> bytes:
    return struct.pack("=HH", 4 + len(value), kind) + value + bytes(-len(value) % 4)


def tcmsg(*parts: bytes, device: int = 7, handle: int = 0x10000, parent: int = tc.ROOT) -> bytes:
    return struct.pack("=B3xiIII", 0, device, handle, parent, 0) + b"".join(parts)


ATTRIBUTES = st.recursive(
    st.binary(max_size=24),
    lambda inner: st.lists(st.tuples(st.integers(0, 64), inner), max_size=4).map(
        lambda pairs: b"".join(attribute(kind, value) for kind, value in pairs)
    ),
    max_leaves=12,
)


@pytest.mark.parametrize(
    "decode",
    [
        tc.decode_qdisc,
        tc.decode_class,
        tc.decode_filter,
        links.decode_link,
        tc.decode_flowtable,
    ],
)
@given(
    head=st.binary(min_size=0, max_size=20),
    rest=ATTRIBUTES,
    kind=st.sampled_from([b"tbf", b"htb", b"u32", b"bpf"]),
)
def test_garbage_raises_only_decoding_errors(
    decode: Callable[[bytes], object], head: bytes, rest: bytes, kind: bytes
) -> None:
    body = head.ljust(20, b"\0") + attribute(1, kind + b"\0") + attribute(2, rest) + rest
    with contextlib.suppress(ValueError, struct.error):
        decode(body)
    with contextlib.suppress(ValueError, struct.error):
        decode(head)


def test_a_rate_beyond_32_bits() -> None:
    narrow = attribute(1, struct.pack("=BBHhHI", 0, 1, 0, 0, 0, 2**32 - 1) + bytes(24))
    wide = attribute(4, struct.pack("=Q", 5_000_000_000))
    options = attribute(2, narrow + wide)
    assert tc.decode_qdisc(tcmsg(attribute(1, b"tbf\0"), options)) == Qdisc(
        device=7, kind="tbf", handle=0x10000, parent=tc.ROOT, rate_bps=40_000_000_000
    )
    saturated = attribute(2, narrow)
    assert tc.decode_qdisc(tcmsg(attribute(1, b"tbf\0"), saturated)).rate_bps == (2**32 - 1) * 8


def test_a_redirect_that_is_not_the_first_action() -> None:
    mirred = attribute(1, b"mirred\0") + attribute(2, attribute(2, bytes(24) + struct.pack("=I", 9)))
    actions = attribute(1, attribute(1, b"gact\0")) + attribute(2, mirred)
    options = attribute(2, attribute(2, actions))
    assert tc.decode_filter(tcmsg(attribute(1, b"matchall\0"), options)).target == 9


def test_leaf_qdiscs_and_their_children_are_recognised_by_their_parent() -> None:
    child, leaf = tcmsg(parent=0x80010001), tcmsg(handle=0x80010000, parent=0x4E511001)
    others = [tcmsg(parent=tc.ROOT), tcmsg(parent=0x10030), tcmsg(device=8, parent=0x80010001)]
    assert tc.without_leaf_qdiscs([child, leaf, *others], frozenset({0x4E51})) == others
