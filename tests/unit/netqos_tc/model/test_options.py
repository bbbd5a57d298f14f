"""Parsing `backendOptions.tc`."""

from __future__ import annotations

from dataclasses import replace

import pytest

from netqos.errors import Rejected
from netqos_tc.model import options
from netqos_tc.model.options import Options


def test_options_are_parsed() -> None:
    given_options = {"queue": {"target": "5ms"}, "takeover": ["tbf", "cake"]}
    assert options.parse(given_options) == Options(
        queue_ms=5, is_queue_set=True, takeover=frozenset({"tbf", "cake"})
    )
    assert options.parse({}) == Options(queue_ms=None)


@pytest.mark.parametrize(
    ("queue", "expected"),
    [
        ("bfifo", Options()),
        ("fq_codel", Options(codel_ms=5)),
        ({"kind": "fq_codel"}, Options(codel_ms=5)),
        ({"kind": "fq_codel", "target": "12ms"}, Options(codel_ms=12)),
        ({"kind": "bfifo", "target": "12ms"}, Options(queue_ms=12)),
    ],
)
def test_queue_kinds(queue: object, expected: Options) -> None:
    assert options.parse({"queue": queue}) == replace(expected, is_queue_set=True)


@pytest.mark.parametrize(
    ("given_options", "problems"),
    [
        ({"queues": 1}, ["queues: unknown option"]),
        ({"queue": {"target": "20"}}, ["queue.target"]),
        ({"queue": {"target": "0ms"}}, ["queue.target"]),
        ({"queue": {"target": "1001ms"}}, ["queue.target"]),
        ({"queue": {"target": 20}}, ["queue.target"]),
        ({"queue": {"target": "20ms", "kind": "pie"}}, ['queue.kind: "pie" is not a supported leaf qdisc']),
        ({"queue": {"kind": "fq_codel", "target": "0ms"}}, ["queue.target"]),
        ({"queue": {"kind": "fq_codel", "ecn": False}}, ["queue:"]),
        ({"queue": {}}, ["queue:"]),
        ({"queue": ["fq_codel"]}, ["queue:"]),
        ({"queue": "20ms"}, ["queue:"]),
        ({"takeover": "tbf"}, ["takeover:"]),
        ({"takeover": ["tbf", 7, "a b"]}, ["takeover[1]", "takeover[2]"]),
        ({"takeover": ["foo", "htb"]}, ['takeover[0]: "foo" is not a qdisc kind; allowed']),
        (
            {"takeover": ["cake", "fq_code"]},
            ['takeover[1]: "fq_code" is not a qdisc kind (did you mean fq_codel?)'],
        ),
        ({"queue": 1, "takeover": 2, "x": 3}, ["x: unknown option", "queue:", "takeover:"]),
    ],
)
def test_all_problems_are_reported_together(given_options: dict[str, object], problems: list[str]) -> None:
    with pytest.raises(Rejected) as caught:
        options.parse(given_options)
    assert len(caught.value.problems) == len(problems)
    for problem, expected in zip(caught.value.problems, problems, strict=True):
        assert problem.startswith(expected)
        assert "allowed" in problem
