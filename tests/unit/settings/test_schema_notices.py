"""Every key of a type gets that type's spellings and warnings, also a key that is added later."""

import pytest

from netqos.parsing.issues import path_text
from tests.unit.settings.schema_keys import keys_accepting, load

BANDWIDTHS = keys_accepting("2T")  # above the largest packet rate and burst
COUNTS = [path for path in keys_accepting("20M") if path not in BANDWIDTHS]


def codes(path, value):
    errors, notices = load(path, value)
    assert all("allowSmallTotal" in error.hint for error in errors)
    return [notice.code for notice in notices]


def test_the_keys_are_found():
    assert ("policy", "namespaces", 0, "sharedLimits", "l2", "egress") in BANDWIDTHS
    assert ("workloads", 0, "limits", "egressBurst") in COUNTS


@pytest.mark.parametrize("path", BANDWIDTHS, ids=path_text)
def test_a_bandwidth(path):
    assert codes(path, 2000) == codes(path, "2000") == ["bandwidth-without-unit"]
    assert codes(path, "1.500M") == ["ambiguous-number"]
    assert codes(path, "2k") == codes(path, "20 Mbit/s") == []


@pytest.mark.parametrize("path", COUNTS, ids=path_text)
def test_a_packet_rate_or_burst(path):
    assert (codes(path, 2000), codes(path, "1.500k")) == ([], ["ambiguous-number"])


@pytest.mark.parametrize("path", [("node", "bandwidth"), ("node", "bandwidth", "tx")], ids=path_text)
def test_the_start_value_of_an_automatic_total(path):
    assert codes(path, "auto 2000") == ["bandwidth-without-unit"]
