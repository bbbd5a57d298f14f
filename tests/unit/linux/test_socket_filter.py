"""Socket filters, run by the kernel on Unix sockets, which accept the same programs as netlink sockets."""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.linux.monitor import Condition, Rule, attach, byte_is, byte_is_not, is_from, is_type

Pair = tuple[socket.socket, socket.socket]


@pytest.fixture(name="pair", scope="module")
def fixture_pair() -> Iterator[Pair]:
    sender, listener = socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM)
    listener.settimeout(0)
    with sender, listener:
        yield sender, listener


def message(kind: int, payload: bytes, *, port: int = 0) -> bytes:
    return struct.pack("=IHHII", 16 + len(payload), kind, 0, 1, port) + payload


def received(pair: Pair, *sent: bytes) -> list[bytes]:
    sender, listener = pair
    delivered = []
    for datagram in sent:
        sender.send(datagram)
        try:
            delivered.append(listener.recv(1000))
        except BlockingIOError:
            continue
    return delivered


def test_a_message_that_meets_all_conditions_of_a_rule_is_dropped(pair: Pair) -> None:
    attach(pair[1], [(is_type(24), byte_is_not(1, 0)), (is_type(20), byte_is(0, 10), byte_is(3, 253))])
    dropped = [message(24, b"\x02\x18"), message(20, b"\x0a\x40\x00\xfd")]
    others = [
        message(24, b"\x02\x00"),
        message(20, b"\x02\x18\x00\xfd"),
        message(20, b"\x0a\x40\x00\x00"),
        message(25, b"\x02\x18"),
        message(4, b""),
    ]
    assert received(pair, *dropped, *others) == others


def test_attach_replaces_the_filter_and_compares_the_whole_port(pair: Pair) -> None:
    attach(pair[1], [(is_type(24),)])
    attach(pair[1], [(is_from(0x01020304),)])
    others = [message(24, b"", port=0x04030201), message(24, b"", port=0x0102)]
    assert received(pair, message(24, b"", port=0x01020304), *others) == others


def test_without_rules_nothing_is_dropped(pair: Pair) -> None:
    attach(pair[1], [])
    assert received(pair, b"x", message(24, b"")) == [b"x", message(24, b"")]


conditions = st.builds(
    Condition, st.integers(0, 12), st.sampled_from((1, 2, 4)).map(bytes), is_equal=st.booleans()
) | st.builds(Condition, st.integers(0, 12), st.just(b"\1"), is_equal=st.booleans())


@given(
    st.lists(st.lists(conditions, min_size=1, max_size=4), max_size=5),
    st.lists(st.sampled_from((0, 1)), min_size=16, max_size=16).map(bytes),
)
def test_the_kernel_filters_any_rules_as_specified(pair: Pair, rules: list[Rule], sent: bytes) -> None:
    attach(pair[1], rules)
    is_dropped = any(
        all(
            (sent[condition.at : condition.at + len(condition.raw)] == condition.raw) is condition.is_equal
            for condition in rule
        )
        for rule in rules
    )
    assert received(pair, sent) == ([] if is_dropped else [sent])
