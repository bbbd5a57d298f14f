"""The control loop's pre-encoded queries, against this namespace's loopback device."""

from __future__ import annotations

import socket

import pytest

from netqos.errors import Retryable
from netqos.linux import netlink
from netqos.linux.network import links
from netqos_tc.kernel.query import Query

LOOPBACK, MISSING = links.get_link(socket.if_nametoindex("lo")), links.get_link(2**30)


@pytest.fixture
def sock():
    with netlink.open_socket() as opened:
        yield opened


def names(query):
    return [links.decode_link(reply.body).name for reply in query.run()]


def test_a_query_can_be_repeated(sock):
    query = Query(sock, [LOOPBACK, LOOPBACK])
    assert names(query) == names(query) == ["lo", "lo"]


def test_a_missing_object_is_retryable_and_leaves_no_reply_behind(sock):
    with pytest.raises(Retryable, match="ENODEV"):
        Query(sock, [MISSING, LOOPBACK]).run()
    with pytest.raises(BlockingIOError):
        sock.recv(1)


def test_an_optional_query_skips_missing_objects(sock):
    assert names(Query(sock, [MISSING, LOOPBACK], optional=True)) == ["lo"]
