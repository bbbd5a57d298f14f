"""The recording format: JSON lines that hold everything needed to replay the control loop's rounds.

The first line is a header with the schema of all values (`netqos.recording.codec`). Each round line holds the
samples and the decisions. State and policy lines precede a round only if they do not follow from earlier lines. Both
are repeated after a gap, so that each stretch can be replayed on its own.

- `{"recording": 1, "node", "netqos", "at_s", "unix_s", "forms"}`: the header, first and after each restart of the
  daemon. It has the format's version, the node, netqos's version, the Unix time of `at_s`, and each record's fields
  in order.
- `{"policies": [[unit, policy], ...], "of": backend}`: the policies of a backend's devices, when they change.
- `{"state": steering, "of": backend}`: the loop's state before the next round.
- `{"round": [samples, decisions], "of": backend}`: one round.
- `{"gap": why, "rounds": count or null}`: missing rounds.

Times are the node's monotonic seconds.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

import netqos
from netqos.engine.control.rounds import Steering, Taken
from netqos.engine.control.state import LoopPolicy
from netqos.errors import Rejected
from netqos.model.texts import format_value
from netqos.model.traffic import Decision, Unit, UnitSample
from netqos.recording.codec import ADDED_FIELDS, DROPPED_FIELDS, pack, schema_of, unpack

DAMAGED_HINT = "the file was changed or is damaged; make another recording"
MAX_LISTED = 5
"""The number of schema differences listed in an error message."""

VERSION = 1
MAX_LINE_LENGTH = 4 << 20
MAX_UNIX_S = 253_402_300_800.0
"""The start of the year 10000, which `datetime` cannot represent."""

Policies = Mapping[Unit, LoopPolicy]
_SAMPLES = tuple[UnitSample, ...]
_DECISIONS = tuple[Decision, ...]


def recording_schema(*, without: Sequence[str] = ()) -> dict[str, list[str]]:
    """Return the schema of all recorded values, less the additions of the releases in `without`."""
    return {**schema_of(Taken, without=without), **schema_of(Steering, without=without)}


def _readable_schemas() -> list[dict[str, list[str]]]:
    """Return the schemas of this version and of all earlier ones."""
    releases = list(ADDED_FIELDS)
    present = recording_schema()
    with_dropped = present | {
        name: [*present.get(name, ()), *fields] for name, fields in DROPPED_FIELDS.items()
    }
    return [with_dropped, *(recording_schema(without=releases[first:]) for first in range(len(releases) + 1))]


def schema_differences(recorded_forms: object) -> list[str]:
    """Describe how a recording's schema differs from this version's, listing at most `MAX_LISTED` types."""
    if not isinstance(recorded_forms, dict):
        return [f"forms is {format_value(recorded_forms)}, a map is expected"]
    expected = recording_schema()
    messages = [
        f"{format_value(name)} {_describe_fields(expected.get(name), recorded_forms.get(name))}"
        for name in sorted({*expected, *recorded_forms})
        if expected.get(name) != recorded_forms.get(name)
    ]
    return _truncated(messages)


def version_hint(entry: Mapping[str, object]) -> str:
    """Return the hint for an incompatible header, based on the netqos version that wrote it."""
    version = entry.get("netqos")
    if version == netqos.__version__:
        return f"record again: netqos {version} wrote this file, so it was edited or comes from a different build"
    if not isinstance(version, str):
        return DAMAGED_HINT
    return f"replay it with netqosctl {format_value(version)}; this is {netqos.__version__}"


def _describe_fields(expected: list[str] | None, recorded: object) -> str:
    if expected is None:
        return "is unknown to this version"
    if recorded is None:
        return "is missing"
    if not isinstance(recorded, list) or not all(isinstance(field, str) for field in recorded):
        return f"is {format_value(recorded)}, a list of fields is expected"
    missing = [field for field in expected if field not in recorded]
    added = [field for field in recorded if field not in expected]
    messages = [f"lacks {_fields(missing)}"] if missing else []
    messages += [f"has unexpected {_fields(added)}"] if added else []
    return " and ".join(messages) or "has reordered or duplicate fields"


def _fields(items: list[str]) -> str:
    return ", ".join(_truncated([format_value(field) for field in items]))


def _truncated(messages: list[str]) -> list[str]:
    more = len(messages) - MAX_LISTED
    return messages if more <= 0 else [*messages[:MAX_LISTED], f"{more} more"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Header:
    """A recording's header. `unix_s` is the wall-clock time at which the node's monotonic clock read `at_s`."""

    node: str
    netqos: str
    at_s: float
    unix_s: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Gap:
    """Missing rounds: the reason, and their number if it is known."""

    why: str
    rounds: int | None


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordedRound:
    """One round of a backend's loop. `begins` is the starting state, or None if the previous round gives it."""

    line: int
    backend: str
    begins: Steering | None
    policies: Policies
    samples: tuple[UnitSample, ...]
    decisions: tuple[Decision, ...]


def is_valid_timestamp(unix_s: float) -> bool:
    """Return whether a Unix timestamp can be formatted as a date. NaN cannot."""
    return 0 <= unix_s < MAX_UNIX_S


class RoundWriter:
    """Encodes numbered rounds. A skipped number becomes a gap line."""

    def __init__(self) -> None:
        """Start a new recording."""
        self._known: dict[str, tuple[Policies, Steering]] = {}
        self._next_number: int | None = None

    def lines(self, number: int, backend: str, taken: Taken) -> Iterator[str]:
        """Yield the lines for one round, without line breaks."""
        if self._next_number is not None and number != self._next_number:
            missed = number - self._next_number
            yield gap_line(f"the reader was too slow for {missed} rounds", missed)
            self._known.clear()
        self._next_number = number + 1
        policies, steering = self._known.get(backend, (None, None))
        if policies is not taken.policies and policies != taken.policies:
            yield _line({"policies": pack(taken.policies), "of": backend})
        if steering is not taken.before and steering != taken.before:
            yield _line({"state": pack(taken.before), "of": backend})
        yield _line({"round": [pack(taken.samples), pack(taken.decisions)], "of": backend})
        self._known[backend] = taken.policies, taken.after


def header_line(head: Header) -> str:
    """Encode the header."""
    header = {"node": head.node, "netqos": head.netqos, "at_s": head.at_s, "unix_s": head.unix_s}
    return _line({"recording": VERSION, **header, "forms": recording_schema()})


def gap_line(why: str, rounds: int | None = None) -> str:
    """Encode a gap."""
    return _line({"gap": why, "rounds": rounds})


class RoundReader:
    """Decodes a recording line by line, tracking each backend's state and policies."""

    def __init__(self) -> None:
        """Expect a header as the first line."""
        self._node: str | None = None
        self._policies: dict[str, Policies] = {}
        self._begins: dict[str, Steering] = {}
        self._has_state: set[str] = set()

    def read(self, lines: Iterable[tuple[int, str]]) -> Iterator[Header | Gap | RecordedRound]:
        """Decode numbered lines. Raises `Rejected`, with the line number, at the first invalid line."""
        for number, text in lines:
            try:
                decoded = self._entry(number, _object(text))
            except Rejected as problem:
                hint = problem.hint or DAMAGED_HINT
                raise Rejected(problem.message, subject=f"line {number}", hint=hint) from None
            if decoded is not None:
                yield decoded

    def _entry(self, number: int, entry: Mapping[str, object]) -> Header | Gap | RecordedRound | None:
        if "recording" in entry:
            return self._head(entry)
        if self._node is None:
            raise Rejected("not a netqos recording", hint="create one with netqosctl record FILE")
        match entry:
            case {"gap": str(why), "rounds": int() | None as rounds}:
                self._reset()
                return Gap(why=why, rounds=rounds)
            case {"policies": tree, "of": str(backend)}:
                self._policies[backend] = unpack(Mapping[Unit, LoopPolicy], tree)  # type: ignore[type-abstract]
            case {"state": tree, "of": str(backend)}:
                self._begins[backend] = unpack(Steering, tree)
                self._has_state.add(backend)
            case {"round": [samples, decisions], "of": str(backend)}:
                return self._round(number, backend, samples, decisions)
            case _:
                raise Rejected(f"unrecognised line with the keys {format_value(', '.join(entry))}")
        return None

    def _head(self, entry: Mapping[str, object]) -> Header:
        if entry["recording"] != VERSION:
            actual = format_value(entry["recording"])
            raise Rejected(
                f"unsupported recording version {actual}; only version {VERSION} is supported",
                hint=version_hint(entry),
            )
        if entry.get("forms") not in _readable_schemas():
            messages = "; ".join(schema_differences(entry.get("forms")))
            message = f"the recording's schema differs from this version's: {messages}"
            raise Rejected(message, hint=version_hint(entry))
        match entry:
            case {"node": str(node), "netqos": str(version), "at_s": float(at_s), "unix_s": float(unix_s)}:
                self._begin(node, at_s, unix_s)
                return Header(node=node, netqos=version, at_s=at_s, unix_s=unix_s)
            case _:
                raise Rejected(_describe_header_errors(entry))

    def _begin(self, node: str, at_s: float, unix_s: float) -> None:
        if not (is_valid_timestamp(unix_s) and math.isfinite(at_s)):
            raise Rejected(
                f"invalid timestamps in the header: {format_value(at_s)} and {format_value(unix_s)}"
            )
        if self._node not in {None, node}:
            hint = "replay each node's recording separately"
            raise Rejected(
                f"a recording of {format_value(node)} follows one of {format_value(self._node)}", hint=hint
            )
        self._node = node
        self._reset()

    def _round(self, number: int, backend: str, samples: object, decisions: object) -> RecordedRound:
        if backend not in self._has_state or backend not in self._policies:
            raise Rejected(f"a round of {format_value(backend)} before its policies and its state")
        return RecordedRound(
            line=number,
            backend=backend,
            begins=self._begins.pop(backend, None),
            policies=self._policies[backend],
            samples=unpack(_SAMPLES, samples),
            decisions=unpack(_DECISIONS, decisions),
        )

    def _reset(self) -> None:
        self._policies.clear()
        self._begins.clear()
        self._has_state.clear()


def _line(entry: Mapping[str, object]) -> str:
    return json.dumps(entry, separators=(",", ":"), allow_nan=False)


def _object(text: str) -> Mapping[str, object]:
    if len(text) > MAX_LINE_LENGTH:
        raise Rejected(f"longer than {MAX_LINE_LENGTH >> 20} MiB", hint="not a netqos recording")
    try:
        entry = json.loads(text)
    except (ValueError, RecursionError):
        raise Rejected(f"{format_value(text)} is not valid JSON") from None
    if not isinstance(entry, dict):
        raise Rejected(f"{format_value(text)} is not a JSON object")
    return entry


def _describe_header_errors(entry: Mapping[str, object]) -> str:
    """Describe the header fields that are missing or have the wrong type."""
    expected_types = {
        "node": (str, "a string"),
        "netqos": (str, "a string"),
        "at_s": (float, "a floating-point number"),
    }
    expected_types["unix_s"] = expected_types["at_s"]
    messages = [
        f"{name} is {format_value(entry[name]) if name in entry else 'missing'}, {allowed} is expected"
        for name, (kind, allowed) in expected_types.items()
        if not isinstance(entry.get(name), kind)
    ]
    return f"invalid header: {', '.join(messages)}"
