"""A stencil reads what a walk through the attributes would, or says that it does not fit."""

from __future__ import annotations

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.linux import netlink
from netqos.linux.netlink import Request, attribute
from netqos_tc import sampler
from netqos_tc.sampler import Stencil

BOTH = (sampler.SENT, sampler.WAITING)
REFUSED = Request(netlink.ERROR, 0, struct.pack("=i", -2)).frame(1)
PACKETS_64 = 8
GAPS = st.tuples(st.sampled_from((0, 4, 8)), st.sampled_from((0, 4, 8)))


def with_stats(stats: bytes, *, options: int = 0) -> bytes:
    body = (
        bytes(netlink.TCMSG.size)
        + attribute(netlink.OPTIONS, bytes(options))
        + attribute(netlink.STATS2, stats)
    )
    return Request(netlink.NEWTCLASS, 0, body).frame(1)


def basic(sent: int) -> bytes:
    return attribute(netlink.STATS_BASIC, netlink.BASIC.pack(sent, 1))


def queue(drops: int) -> bytes:
    return attribute(netlink.STATS_QUEUE, netlink.QUEUE.pack(2, 3, drops, 0, 0))


def answer(sent: int, drops: int, gaps: tuple[int, int] = (0, 0)) -> bytes:
    return with_stats(basic(sent) + attribute(PACKETS_64, bytes(gaps[1])) + queue(drops), options=gaps[0])


@given(cut=st.tuples(GAPS, GAPS), met=st.tuples(GAPS, GAPS), sent=st.integers(0, 2**64 - 1))
def test_it_fits_answers_of_the_same_shape_and_no_others_of_whatever_length(
    cut: tuple[tuple[int, int], ...], met: tuple[tuple[int, int], ...], sent: int
) -> None:
    stencil = Stencil([answer(0, 0, gaps) for gaps in cut], [BOTH, BOTH])
    assert stencil.read([answer(sent, 9, gaps) for gaps in cut]) == (sent, 2, 3, 9) * 2
    assert (stencil.read([answer(sent, 9, gaps) for gaps in met]) is None) == (met != cut)


def test_an_error_has_no_counters_and_does_not_pass_for_an_answer() -> None:
    stencil = Stencil([REFUSED, answer(0, 0)], [(sampler.SENT,)] * 2)
    assert stencil.read([REFUSED, answer(7, 0)]) == (7,)
    assert stencil.read([answer(7, 0), REFUSED]) is None


@pytest.mark.parametrize(
    ("stats", "told"),
    [
        (basic(1), "no attribute"),
        (basic(1) + attribute(netlink.STATS_QUEUE, bytes(4)), "too short"),
        (queue(1) + basic(1), "another order"),
    ],
)
def test_none_is_cut_where_counters_are_not_as_expected(stats: bytes, told: str) -> None:
    with pytest.raises(ValueError, match=told):
        Stencil([with_stats(stats)], [BOTH])
