"""A stencil reads what a walk through the attributes would, or says that it does not fit."""

from __future__ import annotations

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos_tc import counts, netmsg, uapi
from netqos_tc.netmsg import Request, attribute
from netqos_tc.stencil import Stencil

BOTH = (counts.SENT, counts.WAITING)
REFUSED = Request(netmsg.ERROR, 0, struct.pack("=i", -2)).frame(1)
PACKETS_64 = 8
GAPS = st.tuples(st.sampled_from((0, 4, 8)), st.sampled_from((0, 4, 8)))


def with_stats(stats: bytes, *, options: int = 0) -> bytes:
    body = bytes(uapi.TCMSG.size) + attribute(uapi.OPTIONS, bytes(options)) + attribute(uapi.STATS2, stats)
    return Request(uapi.NEWTCLASS, 0, body).frame(1)


def basic(sent: int) -> bytes:
    return attribute(uapi.STATS_BASIC, uapi.BASIC.pack(sent, 1))


def queue(drops: int) -> bytes:
    return attribute(uapi.STATS_QUEUE, uapi.QUEUE.pack(2, 3, drops, 0, 0))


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
    stencil = Stencil([REFUSED, answer(0, 0)], [(counts.SENT,)] * 2)
    assert stencil.read([REFUSED, answer(7, 0)]) == (7,)
    assert stencil.read([answer(7, 0), REFUSED]) is None


@pytest.mark.parametrize(
    ("stats", "told"),
    [
        (basic(1), "no attribute"),
        (basic(1) + attribute(uapi.STATS_QUEUE, bytes(4)), "too short"),
        (queue(1) + basic(1), "another order"),
    ],
)
def test_none_is_cut_where_counters_are_not_as_expected(stats: bytes, told: str) -> None:
    with pytest.raises(ValueError, match=told):
        Stencil([with_stats(stats)], [BOTH])
