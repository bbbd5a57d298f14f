"""Comparison results and their JSON file format, in which infinity is stored as null."""

from __future__ import annotations

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from bench.compare.rows import MEASURES
from bench.compare.script import NODE, source_name
from bench.compare.session import Recording
from bench.compare.surface import Policy
from netqos.errors import Rejected
from netqos.model.levels import Direction, Level
from netqos.rig.analysis import median

KIND = "netqos-bench-compare"
VERSION = 1
PICTURE_BIN_S = 0.1


@dataclass(frozen=True, slots=True, kw_only=True)
class Picture:
    """One run's chart data: binned rates in bits per second, and each phase's start in seconds from the first."""

    bin_s: float
    rates_bps: Mapping[str, tuple[float, ...]]
    marks: tuple[tuple[float, str], ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class Contestant:
    """One enforcer's runs in order, each keyed like `MEASURES`."""

    name: str
    how: str
    runs: tuple[Mapping[str, float], ...] = ()
    picture: Picture | None = None

    def values(self, key: str) -> tuple[float, ...]:
        """Return a measure's value in each run that has it."""
        return tuple(run[key] for run in self.runs if key in run)

    def median(self, key: str) -> float | None:
        """Return a measure's median, or None if no run has it."""
        run_values = self.values(key)
        return median(run_values) if run_values else None


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """All enforcers' runs, with the shared policy and conditions."""

    policy: Mapping[str, Any]
    contestants: tuple[Contestant, ...]
    about: Mapping[str, Any] = field(default_factory=dict)

    def contestant(self, name: str) -> Contestant | None:
        """Return the enforcer with this name, or None."""
        return next((contestant for contestant in self.contestants if contestant.name == name), None)


def policy_json(policy: Policy) -> dict[str, Any]:
    """Convert a policy to its form in the result file."""
    return {
        direction.value: {
            "total_bps": policy.totals_bps[direction],
            "levels": {
                level.name: {
                    "guarantee_bps": policy.bands[direction][level].guarantee_bps,
                    "ceiling_bps": policy.bands[direction][level].ceiling_bps,
                }
                for level in Level
            },
        }
        for direction in Direction
    }


def pictured() -> tuple[str, ...]:
    """Return the names of the sources that the chart shows."""
    return (*(source_name(direction, level) for direction in Direction for level in Level), NODE)


def picture_of(recording: Recording) -> Picture:
    """Extract the chart data from a run."""
    series = recording.series
    start_s = series.at_s[0]
    end_s = series.at_s[-1]
    words = {"join": "+", "gone": "-", "back": "+"}
    return Picture(
        bin_s=PICTURE_BIN_S,
        rates_bps={name: series.bins(name, start_s, end_s, width_s=PICTURE_BIN_S) for name in pictured()},
        marks=(
            *((mark.start_s - start_s, f"{words[mark.kind]}{mark.level.name}") for mark in recording.marks),
            (recording.node_s[0] - start_s, "+node"),
        ),
    )


def as_text(result: Result) -> str:
    """Serialize a result as JSON."""
    document = {
        "kind": KIND,
        "version": VERSION,
        **result.about,
        "policy": result.policy,
        "measures": {
            key: {
                "title": measure.title,
                "unit": measure.unit,
                "less_is_better": measure.less_is_better,
                "how": measure.how,
            }
            for key, measure in MEASURES.items()
        },
        "enforcers": [_contestant_json(contestant) for contestant in result.contestants],
    }
    return json.dumps(document, indent=1, allow_nan=False) + "\n"


def read(path: Path) -> Result:
    """Read a result file. Raises `Rejected` if it is unreadable or invalid."""
    try:
        document = json.loads(path.read_text(encoding="utf-8"))
    except (OSError, ValueError) as problem:
        raise Rejected(f"cannot be read: {problem}", subject=str(path)) from problem
    if not isinstance(document, dict) or (document.get("kind"), document.get("version")) != (KIND, VERSION):
        raise Rejected(
            f'is not a comparison result: it needs "kind": {KIND!r} and "version": {VERSION}',
            subject=str(path),
            hint="./dev bench compare --json FILE writes one",
        )
    try:
        return Result(
            policy=_policy(document["policy"]),
            contestants=tuple(_contestant(contestant_json) for contestant_json in document["enforcers"]),
            about={
                key: value
                for key, value in document.items()
                if key not in {"kind", "version", "policy", "measures", "enforcers"}
            },
        )
    except (KeyError, TypeError, ValueError, AttributeError, ArithmeticError) as problem:
        raise Rejected(f"is damaged: {type(problem).__name__}: {problem}", subject=str(path)) from problem


def _contestant_json(contestant: Contestant) -> dict[str, Any]:
    picture = contestant.picture
    return {
        "name": contestant.name,
        "how": contestant.how,
        "medians": {key: _finite(value) for key in MEASURES if (value := contestant.median(key)) is not None},
        "runs": [{key: _finite(value) for key, value in run.items()} for run in contestant.runs],
        "picture": None
        if picture is None
        else {
            "bin_s": picture.bin_s,
            "rates_bps": {name: [round(rate) for rate in rates] for name, rates in picture.rates_bps.items()},
            "marks": [[round(at_s, 3), word] for at_s, word in picture.marks],
        },
    }


def _policy(policy_json: Mapping[str, Any]) -> dict[str, Any]:
    """Validate a policy in the form that `policy_json` writes, dropping other keys."""
    return {
        direction.value: {
            "total_bps": _bps(policy_json[direction.value]["total_bps"]),
            "levels": {
                level.name: {
                    key: _bps(policy_json[direction.value]["levels"][level.name][key])
                    for key in ("guarantee_bps", "ceiling_bps")
                }
                for level in Level
            },
        }
        for direction in Direction
    }


def _contestant(contestant_json: Mapping[str, Any]) -> Contestant:
    return Contestant(
        name=str(contestant_json["name"]),
        how=str(contestant_json["how"]),
        runs=tuple(
            {str(key): _number(value) for key, value in run.items()} for run in contestant_json["runs"]
        ),
        picture=None if contestant_json["picture"] is None else _picture(contestant_json["picture"]),
    )


def _picture(picture_json: Mapping[str, Any]) -> Picture:
    rates: Mapping[str, Sequence[float]] = picture_json["rates_bps"]
    return Picture(
        bin_s=_positive(picture_json["bin_s"]),
        rates_bps={name: tuple(_require_finite(rate) for rate in rates[name]) for name in pictured()},
        marks=tuple((_require_finite(at_s), str(word)) for at_s, word in picture_json["marks"]),
    )


def _finite(value: float) -> float | None:
    return round(value, 6) if math.isfinite(value) else None


def _number(value: float | None) -> float:
    return math.inf if value is None else _require_finite(value)


def _require_finite(value: object) -> float:
    """Return a finite number, or raise `ValueError` for any other JSON value."""
    if isinstance(value, bool) or not isinstance(value, int | float) or not math.isfinite(value):
        raise ValueError(f"{value!r} is not a number")
    return float(value)


def _positive(value: object) -> float:
    number = _require_finite(value)
    if number <= 0:
        raise ValueError(f"{value!r} is not above 0")
    return number


def _bps(value: object) -> int:
    return int(_positive(value))
