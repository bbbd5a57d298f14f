from __future__ import annotations

import pytest

from netqos.kube.nodes import similar_names


@pytest.mark.parametrize(
    ("name", "found"),
    [
        ("W1", ("w1", "w1.example.org", "w1.other.org")),
        ("w1.example.org", ("w1",)),
        ("w1.Other.org", ("w1", "w1.other.org")),
        ("w2", ()),
        ("w", ()),
    ],
)
def test_similar_names_differ_only_in_case_or_domain(name: str, found: tuple[str, ...]) -> None:
    assert similar_names(name, ["w1", "w1.example.org", "w1.other.org", "w10", "x"]) == found
