"""Recordings round-trip exactly, and errors name their line."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import netqos
from netqos.engine.control.rounds import Steering, Taken
from netqos.errors import Rejected
from netqos.model.traffic import Decision
from netqos.recording.codec import pack, schema_of, unpack
from netqos.recording.format import MAX_LINE_LENGTH, Gap, Header, RecordedRound, RoundReader, gap_line
from tests.unit.engine.control.rounds import HEAD, busy_course, courses, numbered, read, written


@settings(max_examples=40)
@given(courses())
def test_rounds_round_trip_exactly(rounds_taken: list[Taken]) -> None:
    for taken in rounds_taken:
        again = unpack(Taken, json.loads(json.dumps(pack(taken))))
        assert (again, repr(again)) == (taken, repr(taken))
    head, *rounds = read(written(rounds_taken))
    assert head == HEAD
    for recorded_round, taken in zip(rounds, rounds_taken, strict=True):
        assert isinstance(recorded_round, RecordedRound)
        assert (recorded_round.policies, recorded_round.samples, recorded_round.decisions) == (
            taken.policies,
            taken.samples,
            taken.decisions,
        )
    assert isinstance(rounds[0], RecordedRound)
    assert rounds[0].begins == rounds_taken[0].before


@settings(max_examples=40)
@given(courses(), st.data())
def test_the_state_is_repeated_after_a_gap(rounds_taken: list[Taken], data: st.DataObject) -> None:
    indexes = list(range(1, len(rounds_taken) - 1))
    skipped = data.draw(st.sampled_from(indexes)) if indexes else None
    entries = read(written(rounds_taken, skips=() if skipped is None else (skipped,)))
    gaps = [index for index, entry in enumerate(entries) if isinstance(entry, Gap)]
    if skipped is None:
        assert gaps == []
        return
    (index,) = gaps
    assert entries[index] == Gap(why="the reader was too slow for 1 rounds", rounds=1)
    following = entries[index + 1]
    assert isinstance(following, RecordedRound)
    assert following.begins == rounds_taken[skipped + 1].before


def test_policies_and_states_are_written_only_when_needed() -> None:
    lines = written(busy_course()[:6])
    assert [next(iter(json.loads(line))) for line in lines] == ["recording", "policies", "state"] + [
        "round"
    ] * 6


GOOD = written(busy_course()[:3])


def changed(line: int, change: Callable[[Any], Any]) -> list[str]:
    lines = list(GOOD)
    lines[line - 1] = json.dumps(change(json.loads(lines[line - 1])))
    return lines


def without(head: Any, key: str) -> Any:
    return {name: value for name, value in head.items() if name != key}


def with_sample(change: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Return a function that applies `change` to a round's first sample."""

    def changed_round(entry: Any) -> Any:
        (first, *others), decisions = entry["round"]
        return {**entry, "round": [[change(first), *others], decisions]}

    return changed_round


@pytest.mark.parametrize(
    ("unit", "difference"),
    [
        ([], 'lacks "direction: Direction", "device: IfName"'),
        (["direction: Direction"], 'lacks "device: IfName"'),
        (
            ["direction: Direction", "device: IfName", "queue: int"],
            'has unexpected "queue: int"',
        ),
        (
            ["direction: Direction", "device: str"],
            'lacks "device: IfName" and has unexpected "device: str"',
        ),
        (["device: IfName", "direction: Direction"], "has reordered or duplicate fields"),
        (None, "is missing"),
        ("\x1b[31m", 'is "\\u001b[31m", a list of fields is expected'),
        (
            ["direction: Direction", "device: IfName", *(f"f{number}" for number in range(9))],
            'has unexpected "f0", "f1", "f2", "f3", "f4", 4 more',
        ),
    ],
)
def test_a_schema_difference_names_the_type_and_fields(unit: object, difference: str) -> None:
    with pytest.raises(Rejected) as caught:
        read(changed(1, lambda head: {**head, "forms": {**head["forms"], "Unit": unit}}))
    assert caught.value.message.endswith(f': "Unit" {difference}')


def test_an_unknown_type_name_is_escaped_and_truncated() -> None:
    unknown: dict[str, list[str]] = {"\x1b]0;": [], "Z" * 999: []}
    with pytest.raises(Rejected) as caught:
        read(changed(1, lambda head: {**head, "forms": {**head["forms"], **unknown}}))
    assert "schema differs" in caught.value.message
    assert r'"\u001b]0;" is unknown' in caught.value.message
    assert len(caught.value.message) < 250


@pytest.mark.parametrize(
    ("version", "hint"),
    [
        ("0.0.7", f'replay it with netqosctl "0.0.7"; this is {netqos.__version__}'),
        (netqos.__version__, "it was edited or comes from a different build"),
        (None, "the file was changed or is damaged; make another recording"),
    ],
)
@pytest.mark.parametrize("other", [{"forms": {}}, {"recording": 2}])
def test_the_hint_never_suggests_the_running_version(
    version: object, hint: str, other: dict[str, object]
) -> None:
    with pytest.raises(Rejected) as caught:
        read(changed(1, lambda head: {**head, "netqos": version, **other}))
    assert caught.value.hint.endswith(hint)


@pytest.mark.parametrize(
    ("lines", "where", "message"),
    [
        (["hello"], "line 1", '"hello" is not valid JSON'),
        (["[1]"], "line 1", '"[1]" is not a JSON object'),
        (["[" * 100_000], "line 1", "is not valid JSON"),
        (['{"a": 1}'], "line 1", "not a netqos recording"),
        ([""], "line 1", '"" is not valid JSON'),
        (["9" * (MAX_LINE_LENGTH + 1)], "line 1", "longer than 4 MiB"),
        (changed(1, lambda head: {**head, "recording": 2}), "line 1", "version 2; only version 1"),
        (changed(1, lambda head: {**head, "forms": {}}), "line 1", '"Band" is missing; "Decision" is missing'),
        (changed(1, lambda head: {**head, "forms": [1]}), "line 1", "forms is a list, a map is expected"),
        (changed(1, lambda head: {**head, "node": 7}), "line 1", "node is 7, a string is expected"),
        (changed(1, lambda head: {**without(head, "at_s"), "unix_s": None}), "line 1",
         "at_s is missing, a floating-point number is expected, unix_s is null"),
        ([GOOD[0], GOOD[1], GOOD[3]], "line 3", 'a round of "tc" before its policies and its state'),
        ([*GOOD[:2], gap_line("x"), *GOOD[2:]], "line 5", 'a round of "tc" before its policies and its state'),
        (changed(4, lambda line: {**line, "of": 1}), "line 4", "unrecognised line with the keys"),
        (changed(4, lambda line: {"round": 1, "of": "tc"}), "line 4", "unrecognised line"),
        (changed(4, lambda line: {**line, "round": [[1], []]}), "line 4", "arrived_bytes), got 1"),
        (changed(4, with_sample(lambda sample: sample[:7])), "line 4", "got 7 values"),
        (changed(4, with_sample(lambda sample: [sample[0], "now", *sample[2:]])), "line 4",
         'UnitSample.taken_at_s: expected a number, got "now"'),
        (changed(4, lambda line: {**line, "round": [{"a": 1}, []]}), "line 4", "expected a list, got a map"),
        (changed(3, lambda line: {**line, "state": [[[["UP", "up0"], 0]], 0]}), "line 3", 'one of TX, RX, got "UP"'),
        ([*GOOD[:3], GOOD[3][:-5]], "line 4", "is not valid JSON"),
        ([*GOOD[:3], GOOD[3].replace("false", "NaN", 1)], "line 4", "expected true or false, got nan"),
    ],
)  # fmt: skip
def test_errors_name_their_line(lines: list[str], where: str, message: str) -> None:
    with pytest.raises(Rejected) as caught:
        read(lines)
    assert caught.value.subject == where
    assert message in caught.value.message
    assert caught.value.hint


@given(st.data())
def test_a_damaged_recording_raises_only_rejected(data: st.DataObject) -> None:
    text = "\n".join(GOOD)
    start = data.draw(st.integers(0, len(text) - 1))
    end = data.draw(st.integers(start, min(len(text), start + 200)))
    damaged = (
        text[:start] + data.draw(st.sampled_from(("", "0", "null", '"', "[", "1e999", "-1"))) + text[end:]
    )
    with contextlib.suppress(Rejected):
        entries = list(RoundReader().read(numbered(damaged.split("\n"))))
        assert all(isinstance(entry, Header | Gap | RecordedRound) for entry in entries)


def test_the_schema_lists_every_nested_type() -> None:
    schema = schema_of(Steering)
    assert {
        "Steering",
        "UnitState",
        "LoopPolicy",
        "Band",
        "RoomState",
        "Sharing",
        "Need",
        "Share",
        "PerLevel",
    } <= schema.keys()
    assert schema_of(Decision)["Unit"] == ["direction: Direction", "device: IfName"]
