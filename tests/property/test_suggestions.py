"""A value that an error or a warning suggests is accepted by the same key."""

import re

from hypothesis import example, given
from hypothesis import strategies as st

from netqos.settings.loader import parse_documents
from tests.unit.settings.schema_keys import keys_accepting, load

SHARED = ("policy", "namespaces", 0, "sharedLimits", "l2", "egress")
# One key of each name, so that the many levels do not crowd out the rare types.
KEYS = list({path[-1]: path for path in (*keys_accepting("20M"), *keys_accepting("40%"))}.values())
NUMBERS = st.sampled_from(
    ["0", "0,4", "0.4", "40", "1.500", "1,500", "0,0001", "2000", "900000"]
) | st.from_regex(r"[0-9]{1,4}([.,_'][0-9]{1,4}){0,2}", fullmatch=True)
UNITS = st.sampled_from(
    [
        "",
        "%",
        " %",
        "% ",
        "m",
        "k",
        "K",
        "M",
        "g",
        "P",
        "p",
        "Mi",
        "B",
        "kB",
        "PB",
        "bit",
        "mbps",
        " Mbit/s",
        "pps",
    ]
)


def suggestions(message):
    match = re.search(r"did you mean (.*?)\?(?:\)|$)", message)
    return re.split(r" or |, ", re.sub(r" in (bits|bytes)", "", match[1])) if match else []


@given(NUMBERS, UNITS)
@example("0,4", "")
@example("0", "mbps")
@example("5", "")
@example("0", " %")
@example("0.0001", "m")
@example("2", "PB")
def test_a_suggested_quantity_is_valid(number, unit):
    for path in (*KEYS, SHARED):
        errors, notices = load(path, number + unit)
        for remark in (*errors, *notices):
            for suggestion in suggestions(remark.message):
                assert not load(path, suggestion)[0], (path, remark.message)


@given(st.from_regex(r"[-a.*?\[\]!]{1,8}", fullmatch=True))
@example("spark-.*")
def test_a_suggested_pattern_gets_no_warning(pattern):
    def notices(text):
        return parse_documents([("netqos.yaml", f"policy: {{namespaces: [{{match: [{text}]}}]}}")]).notices

    for notice in notices(f'"{pattern}"'):
        assert not any(map(notices, suggestions(notice.message)))
