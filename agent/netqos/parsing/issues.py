"""What is wrong with a tree of values, before it is known whether that becomes a finding or a line of a file.

Parsers here never stop at the first problem: they collect issues and go on with what is right. `Code` is the closed set
of reasons for which an input can be refused; metrics count by it.

What is wrong with configuration files, each problem at its line.
"""

from __future__ import annotations

import difflib
import enum
import re
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, TypeVar

from netqos.errors import Rejected
from netqos.model.health import Finding, warning
from netqos.model.texts import listed, shown

T = TypeVar("T")

_STEP = re.compile(r"\[([0-9]{1,9})\]|([^.\[\]]+)")

MOST_KEYS = 8
"""So many unknown keys of one map are named: others write it, and each costs a finding and a search for its like."""

Path = tuple[str | int, ...]
"""Where a value stands in its tree: map keys and list indexes, outermost first."""


class Code(enum.Enum):
    """Why an input was refused, in part or as a whole; the value is the finding's code."""

    LEVEL = "invalid-level"
    LIMIT = "invalid-limit"
    RULES = "invalid-rules"
    UNKNOWN_KEY = "unknown-key"
    NOT_ENFORCED = "not-enforced"
    POLICY = "invalid-policy"
    TWO_SHAPES = "two-policy-shapes"
    MIXED_UNITS = "mixed-units"
    TOTAL = "invalid-total"
    BACKEND = "unknown-backend"


@dataclass(frozen=True, slots=True, kw_only=True)
class Issue:
    """One problem at one place. `message` says the value met and what is allowed, `hint` the next step."""

    code: Code
    path: Path
    message: str
    hint: str = ""

    def finding(self, subject: str) -> Finding:
        """The same as a warning about `subject`, the place leading the message."""
        place = path_text(self.path)
        message = f"{place}: {self.message}" if place else self.message
        return warning(self.code.value, subject, message, hint=self.hint)


class Issues:
    """Collects the issues of one tree."""

    def __init__(self) -> None:
        self._found: list[Issue] = []

    def __len__(self) -> int:
        return len(self._found)

    @property
    def refusals(self) -> int:
        """How many of them refuse a value; an unknown key refuses none of those beside it."""
        return sum(one.code is not Code.UNKNOWN_KEY for one in self._found)

    def add(self, code: Code, path: Path, message: str, *, hint: str = "") -> None:
        """Take note of one problem."""
        self._found.append(Issue(code=code, path=path, message=message, hint=hint))

    def attempt(self, code: Code, path: Path, parse: Callable[[object], T], value: object) -> T | None:
        """`parse(value)`, or None and an issue when it raises `Rejected`."""
        try:
            return parse(value)
        except Rejected as problem:
            self.add(code, path, problem.message, hint=problem.hint)
            return None

    def extend(self, others: Issues) -> None:
        """Take over what another collection found."""
        self._found.extend(others._found)

    def found(self) -> tuple[Issue, ...]:
        """All of them, in the order in which they were met."""
        return tuple(self._found)


def check_keys(tree: Mapping[Any, object], known: Collection[str], path: Path, issues: Issues) -> None:
    """An issue for each key of `tree` that is not among `known`, the first `MOST_KEYS`; one for the rest of them."""
    found = [str(key) for key in tree if key not in known]
    for key in found[:MOST_KEYS]:
        issues.add(Code.UNKNOWN_KEY, (*path, key), unknown_key(key, known), hint="correct or remove it")
    if len(found) > MOST_KEYS:
        message = f"{len(found) - MOST_KEYS} more unknown keys; allowed: {listed(sorted(known))}"
        issues.add(Code.UNKNOWN_KEY, path, message, hint="correct or remove them")


def unknown_key(key: str, known: Collection[str]) -> str:
    """The words for an unknown key, with the most similar known one when there is one."""
    close = similar_key(key, known)
    guess = f" (did you mean {close}?)" if close else ""
    return f"unknown key {shown(key)}{guess}; allowed: {listed(sorted(known))}"


def similar_key(key: str, known: Collection[str], *, cutoff: float = 0.6) -> str | None:
    """Return the known key that is most like `key`, ignoring case; `cutoff` is the least similarity, 0 to 1."""
    by_lower = {one.lower(): one for one in known}
    close = difflib.get_close_matches(key[:64].lower(), by_lower, n=1, cutoff=cutoff)
    return by_lower[close[0]] if close else None


def path_text(path: Path) -> str:
    """`spec.rules[2].expr`."""
    text = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in path)
    return text.removeprefix(".")


def path_of(text: str) -> Path:
    """The path whose text this is: `backends[1]` -> ("backends", 1); the inverse of `path_text` for plain keys."""
    return tuple(int(index) if index else key for index, key in _STEP.findall(text))


@dataclass(frozen=True, slots=True, kw_only=True)
class Problem:
    """One problem of one file. `line` and `column` count from 1; `path` is the key (`loop.interval`), may be empty."""

    file: str
    line: int
    column: int
    path: str
    message: str
    hint: str = ""

    def __str__(self) -> str:
        """`netqos.yaml:12:9: loop.interval: "50" is no duration; allowed: ... (write 50ms)`."""
        place = f"{self.file}:{self.line}:{self.column}"
        text = ": ".join(filter(None, (place, self.path, self.message)))
        return f"{text} ({self.hint})" if self.hint else text


class InvalidConfiguration(Rejected):
    """The configuration files are wrong; nothing of them was applied.

    `located` holds every problem in the order of files and lines, `problems` the same as texts.
    """

    def __init__(self, problems: Iterable[Problem], *, order: Iterable[str] = ()) -> None:
        """`order` is that of the files."""
        places = {name: place for place, name in enumerate(order)}
        self.located = tuple(
            sorted(dict.fromkeys(problems), key=lambda one: (places.get(one.file, 0), one.line, one.column))
        )
        first = str(self.located[0]) if self.located else ""
        more = f", and {len(self.located) - 1} more" if len(self.located) > 1 else ""
        super().__init__(
            f"the configuration is wrong: {first}{more}",
            hint="correct the file; the last good configuration stays until then",
            problems=tuple(str(problem) for problem in self.located),
        )


OTHER = "other"
REASONS: tuple[str, ...] = (
    *(code.value for code in Code if code is not Code.NOT_ENFORCED),
    "not-allowed",
    "total-too-small",
    "limit-of-unknown-total",
    "address-conflict",
    "address-of-node",
    "address-unusable",
    "configuration-empty",
    "configuration-invalid",
    "configuration-missing",
    "configuration-not-a-file",
    "configuration-not-text",
    "configuration-too-large",
    "configuration-unreadable",
    "configuration-unsteady",
    "duplicate-uid",
    "invalid-override",
    "too-many-rules",
    OTHER,
)
"""Why an input can be rejected: the codes of the findings that say so. Each has its counter from the start."""

REJECTIONS = frozenset(REASONS)
