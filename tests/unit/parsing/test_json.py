"""Decoding JSON in annotations, and the position in its errors."""

from __future__ import annotations

import pytest

from netqos.errors import Rejected
from netqos.model.texts import MAX_ANNOTATION_LENGTH
from netqos.parsing.json import REPEATED, load_json


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('{"a" 1}', "invalid JSON (Expecting ':' delimiter, character 6)"),
        ("", "invalid JSON (Expecting value, character 1)"),
        ('{"a": 1,, }', "invalid JSON (Expecting property name enclosed in double quotes, character 9)"),
        ('{"a": NaN}', "invalid JSON: NaN is no number"),
        ('{"a": -Infinity,}', "invalid JSON: -Infinity is no number"),
        ("[" * MAX_ANNOTATION_LENGTH, "invalid JSON: nested too deeply"),
        ("1" * 5_000, "invalid JSON: an integer is too long"),
        ('"' + "a" * MAX_ANNOTATION_LENGTH, "longer than 64 KiB, so it is not parsed"),
    ],
    ids=lambda text: ascii(text[:24]),
)
def test_invalid_json_is_rejected(text: str, message: str) -> None:
    with pytest.raises(Rejected) as refused:
        load_json(text)
    assert refused.value.message == message


def test_the_longest_text_is_read() -> None:
    assert load_json('"' + "a" * (MAX_ANNOTATION_LENGTH - 2) + '"') == "a" * (MAX_ANNOTATION_LENGTH - 2)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ('{"a": [1, 2, ], }', {"a": [1, 2]}),
        ('{"a": "1,]",}', {"a": "1,]"}),
        ('{"a": "\\",}",}', {"a": '",}'}),
        ("[1\n,\n]", [1]),
    ],
    ids=ascii,
)
def test_trailing_commas_are_accepted(text: str, value: object) -> None:
    assert load_json(text) == value


def test_a_repeated_key_has_no_value() -> None:
    assert load_json('{"a": 1, "b": 2, "a": 1}') == {"a": REPEATED, "b": 2}
    assert load_json('{"a": 1, "a": 2, "a": 3}') == {"a": REPEATED}
