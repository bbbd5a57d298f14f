"""A rejected packet rate, size or bandwidth names the spelling that was probably meant."""

import re
from argparse import ArgumentTypeError

import pytest

from netqos.cli.values import file_size
from netqos.errors import Rejected
from netqos.model.quantities import parse_amount, parse_burst, parse_limit, parse_packet_rate
from netqos.parsing.scalars import share, total


@pytest.mark.parametrize(
    ("parse", "text", "expected"),
    [
        (parse_packet_rate, "10000pps", ["10000"]),
        (parse_packet_rate, "10 Kpps", ["10k"]),
        (parse_packet_rate, "1.5Mpps", ["1.5M"]),
        (parse_packet_rate, "3000 packets/s", ["3000"]),
        (parse_packet_rate, "3000p/s", ["3000"]),
        (parse_packet_rate, "50K", ["50k"]),
        (parse_packet_rate, "50m", ["50M"]),
        (parse_packet_rate, "20,000", ["20000", "20"]),
        (parse_packet_rate, "20.000pps", ["20000", "20"]),
        (parse_packet_rate, "1.000", ["1000"]),
        (parse_packet_rate, "1.000.000", ["1000000"]),
        (parse_packet_rate, "5pps", []),
        (parse_packet_rate, "10Mbit", []),
        (parse_packet_rate, "2MB", []),
        (parse_packet_rate, "10\N{KELVIN SIGN}", []),
        (parse_packet_rate, "1" * 5000 + ",000", []),
        (parse_burst, "2MB", ["2M"]),
        (parse_burst, "2 MiB", ["2Mi"]),
        (parse_burst, "500kb", ["500k"]),
        (parse_burst, "64KiB", ["64Ki"]),
        (parse_burst, "4000 bytes", ["4000"]),
        (parse_burst, "500.000", ["500000"]),
        (parse_burst, "2Mbit", []),
        (parse_burst, "2MB/s", []),
        (parse_burst, "10000pps", []),
        (parse_limit, "500.000", ["500000"]),
        (parse_limit, "1.000.000", ["1000000"]),
        (parse_limit, "1.500 Mbit", ["1500M", "1.5M"]),
        (parse_limit, "10000pps", []),
        (parse_limit, "40", ["40M"]),
        (parse_limit, "0,4k", []),
        (parse_amount, "40", ["40M", "40%"]),
        (parse_amount, 400, ["400M"]),
        (parse_amount, "0,4", ["0.4M", "40%"]),
        (parse_amount, "0.4", ["0.4M", "40%"]),
        (parse_amount, "12,5 %", ["12.5%"]),
        (parse_amount, "120 %", []),
        (total, "10", ["10M", "10G"]),
        (total, "auto 2,5", ["2.5G"]),
        (share, "0.95", ["95%"]),
        (share, "0 %", []),
        (file_size, "2MB", ["2M"]),
        (file_size, "64MiB", ["64M"]),
        (file_size, "2kB", []),
    ],
    ids=lambda value: ascii(value[:20]) if isinstance(value, str) else None,
)
def test_a_rejected_value_suggests_only_valid_spellings(parse, text, expected):
    with pytest.raises((Rejected, ArgumentTypeError)) as raised:
        parse(text)
    match = re.search(r"did you mean (.*?)\?", str(raised.value))
    assert (match[1].split(" or ") if match else []) == expected
    assert all(map(parse, expected))
