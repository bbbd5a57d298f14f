from __future__ import annotations

import pytest

from netqos.model.ids import canonical_address


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("10.88.0.10", "10.88.0.10"),
        ("::ffff:10.88.0.10", "10.88.0.10"),
        ("FD00:0088:0:0::10", "fd00:88::10"),
        ("10.88.0.010", "10.88.0.010"),
        ("node", "node"),
        ("", ""),
    ],
)
def test_addresses_are_canonicalised_and_other_text_is_unchanged(text: str, expected: str) -> None:
    assert canonical_address(text) == expected
