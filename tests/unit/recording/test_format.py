"""Recordings: what is read back is what was taken, bit for bit; what is wrong is told with its line."""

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
from netqos.recording.codec import form, pack, unpack
from netqos.recording.format import LONGEST_LINE, Gap, Head, RecordedRound, RoundReader, gap_line
from tests.unit.engine.control.rounds import HEAD, busy_course, courses, numbered, read, written


@settings(max_examples=40)
@given(courses())
def test_what_is_written_is_read_as_it_was_taken(course: list[Taken]) -> None:
    for taken in course:
        again = unpack(Taken, json.loads(json.dumps(pack(taken))))
        assert (again, repr(again)) == (taken, repr(taken))
    head, *rounds = read(written(course))
    assert head == HEAD
    for one, taken in zip(rounds, course, strict=True):
        assert isinstance(one, RecordedRound)
        assert (one.policies, one.samples, one.decisions) == (taken.policies, taken.samples, taken.decisions)
    assert isinstance(rounds[0], RecordedRound)
    assert rounds[0].begins == course[0].before


@settings(max_examples=40)
@given(courses(), st.data())
def test_after_a_gap_the_state_is_told_anew(course: list[Taken], data: st.DataObject) -> None:
    places = list(range(1, len(course) - 1))
    skipped = data.draw(st.sampled_from(places)) if places else None
    entries = read(written(course, skips=() if skipped is None else (skipped,)))
    gaps = [place for place, one in enumerate(entries) if isinstance(one, Gap)]
    if skipped is None:
        assert gaps == []
        return
    (place,) = gaps
    assert entries[place] == Gap(why="the reader was too slow for 1 rounds", rounds=1)
    following = entries[place + 1]
    assert isinstance(following, RecordedRound)
    assert following.begins == course[skipped + 1].before


def test_policies_and_states_are_written_only_where_they_do_not_follow() -> None:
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
    """A round with its first sample changed."""

    def changed_round(entry: Any) -> Any:
        (first, *others), decisions = entry["round"]
        return {**entry, "round": [[change(first), *others], decisions]}

    return changed_round


@pytest.mark.parametrize(
    ("unit", "told"),
    [
        ([], 'lacks "direction: Direction", "device: IfName"'),
        (["direction: Direction"], 'lacks "device: IfName"'),
        (
            ["direction: Direction", "device: IfName", "queue: int"],
            'has "queue: int", which this netqos has not',
        ),
        (
            ["direction: Direction", "device: str"],
            'lacks "device: IfName" and has "device: str", which this netqos has not',
        ),
        (["device: IfName", "direction: Direction"], "has its fields in another order or twice"),
        (None, "is missing"),
        ("\x1b[31m", 'is "\\u001b[31m", a list of fields is expected'),
        (
            ["direction: Direction", "device: IfName", *(f"f{one}" for one in range(9))],
            'has "f0", "f1", "f2", "f3", "f4", 4 more, which this netqos has not',
        ),
    ],
)
def test_a_form_that_differs_is_told_by_its_type_and_fields(unit: object, told: str) -> None:
    with pytest.raises(Rejected) as caught:
        read(changed(1, lambda head: {**head, "forms": {**head["forms"], "Unit": unit}}))
    what = f'its values have another form than those of this netqos: "Unit" {told}'
    assert caught.value.message == what


def test_a_type_that_is_not_known_is_named_and_its_name_is_escaped_and_short() -> None:
    unknown: dict[str, list[str]] = {"\x1b]0;": [], "Z" * 999: []}
    with pytest.raises(Rejected) as caught:
        read(changed(1, lambda head: {**head, "forms": {**head["forms"], **unknown}}))
    assert "another form than those of this netqos: " in caught.value.message
    assert r'"\u001b]0;" is not known here' in caught.value.message
    assert len(caught.value.message) < 250


@pytest.mark.parametrize(
    ("version", "hint"),
    [
        ("0.0.7", f'replay it with netqosctl "0.0.7"; this is {netqos.__version__}'),
        (netqos.__version__, "the file was changed, or one was built of other code; record anew"),
        (None, "the file was changed or is damaged; make another recording"),
    ],
)
@pytest.mark.parametrize("other", [{"forms": {}}, {"recording": 2}])
def test_the_version_that_runs_is_never_advised(version: object, hint: str, other: dict[str, object]) -> None:
    with pytest.raises(Rejected) as caught:
        read(changed(1, lambda head: {**head, "netqos": version, **other}))
    assert caught.value.hint.endswith(hint)


@pytest.mark.parametrize(
    ("lines", "where", "message"),
    [
        (["hello"], "line 1", '"hello" is no JSON'),
        (["[1]"], "line 1", '"[1]" is no JSON object'),
        (["[" * 100_000], "line 1", "is no JSON"),
        (['{"a": 1}'], "line 1", "this is no recording of netqos"),
        ([""], "line 1", '"" is no JSON'),
        (["9" * (LONGEST_LINE + 1)], "line 1", "longer than 4 MiB"),
        (changed(1, lambda head: {**head, "recording": 2}), "line 1", "of version 2; version 1 can be read"),
        (changed(1, lambda head: {**head, "forms": {}}), "line 1", '"Band" is missing; "Decision" is missing'),
        (changed(1, lambda head: {**head, "forms": [1]}), "line 1", "forms is a list, a map is expected"),
        (changed(1, lambda head: {**head, "node": 7}), "line 1", "in the head node is 7, a text is expected"),
        (changed(1, lambda head: {**without(head, "at_s"), "unix_s": None}), "line 1",
         "in the head at_s is missing, a number with a point is expected, unix_s is null, a number with a point"),
        ([GOOD[0], GOOD[1], GOOD[3]], "line 3", 'a round of "tc" before its policies and its state'),
        ([*GOOD[:2], gap_line("x"), *GOOD[2:]], "line 5", 'a round of "tc" before its policies and its state'),
        (changed(4, lambda one: {**one, "of": 1}), "line 4", "no line of a recording: its keys are"),
        (changed(4, lambda one: {"round": 1, "of": "tc"}), "line 4", "no line of a recording"),
        (changed(4, lambda one: {**one, "round": [[1], []]}), "line 4", "1 where the 8 fields of UnitSample"),
        (changed(4, with_sample(lambda one: one[:-1])), "line 4", "7 values where the 8 fields of UnitSample must"),
        (changed(4, with_sample(lambda one: [one[0], "now", *one[2:]])), "line 4",
         'UnitSample.taken_at_s: "now" where a number must stand'),
        (changed(4, lambda one: {**one, "round": [{"a": 1}, []]}), "line 4", "a map where a list must stand"),
        (changed(3, lambda one: {**one, "state": [[[["UP", "up0"], 0]], 0]}), "line 3", '"UP" where one of TX, RX'),
        ([*GOOD[:3], GOOD[3][:-5]], "line 4", "is no JSON"),
        ([*GOOD[:3], GOOD[3].replace("false", "NaN", 1)], "line 4", "nan where true or false must stand"),
    ],
)  # fmt: skip
def test_what_is_wrong_is_told_with_its_line(lines: list[str], where: str, message: str) -> None:
    with pytest.raises(Rejected) as caught:
        read(lines)
    assert caught.value.subject == where
    assert message in caught.value.message
    assert caught.value.hint


@given(st.data())
def test_a_damaged_recording_is_read_or_refused_and_nothing_else(data: st.DataObject) -> None:
    text = "\n".join(GOOD)
    start = data.draw(st.integers(0, len(text) - 1))
    end = data.draw(st.integers(start, min(len(text), start + 200)))
    damaged = (
        text[:start] + data.draw(st.sampled_from(("", "0", "null", '"', "[", "1e999", "-1"))) + text[end:]
    )
    with contextlib.suppress(Rejected):
        entries = list(RoundReader().read(numbered(damaged.split("\n"))))
        assert all(isinstance(one, Head | Gap | RecordedRound) for one in entries)


def test_a_form_tells_every_type_that_values_are_made_of() -> None:
    found = form(Steering)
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
    } <= found.keys()
    assert form(Decision)["Unit"] == ["direction: Direction", "device: IfName"]
