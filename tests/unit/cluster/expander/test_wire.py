"""Decoding the autoscaler's request, which is read one option at a time."""

from __future__ import annotations

import itertools

import pytest

from netqos.cluster.expander.wire import decode_request
from netqos.errors import Rejected
from netqos.settings.values import Settings
from testbed.cluster.autoscaler import NEW, OLD, encode_request, field

NODE = field(1, field(11, field(1, b"rack") + field(2, b"a")))


def pod(name, egress, size):
    limit = field(12, field(1, b"koordinator.sh/egress-bandwidth") + field(2, egress))
    return field(1, field(1, name) + field(6, b"1") + limit) + field(2, bytes(size))


@pytest.mark.parametrize("numbers", [OLD, NEW])
@pytest.mark.parametrize("size", [0, 200, 20_000, 3_000_000])
def test_the_order_and_size_of_the_fields_do_not_matter(numbers, size):
    small, large = pod(b"small", b"10M", size), pod(b"large", b"1G", 0)
    parts = [
        encode_request([("a", 2, [small, large])], {}, numbers),
        encode_request([("b", 1, [large, small]), ("c", 1, [large])], {}, numbers),
        encode_request([], {"a": NODE}, numbers),
        field(99, 7),  # of a later autoscaler
    ]
    for order in itertools.permutations(parts):
        a, b, c = sorted(decode_request(b"".join(order), Settings()), key=lambda option: option.group)
        assert (a.count, a.labels, b.labels) == (2, {"rack": "a"}, None)
        assert {claim_bps.tx for claim_bps in a.claims_bps} == {10**7, 10**9}
        assert a.pods == b.pods != c.pods


def test_a_truncated_request_is_rejected():
    body = encode_request([("a", 1, [pod(b"web", b"10M", 200)])], {})
    for length in range(1, len(body)):
        with pytest.raises(Rejected, match="BestOptionsRequest"):
            decode_request(body[:length], Settings())


@pytest.mark.parametrize("start", [b"", field(99, 7)], ids=["in order", "after an unknown field"])
@pytest.mark.parametrize("number", [1, 2, 3])
def test_too_many_options_or_templates_are_rejected(start, number):
    with pytest.raises(Rejected, match="more than 5000 options or templates"):
        decode_request(start + field(number, b"") * 100_000, Settings())
