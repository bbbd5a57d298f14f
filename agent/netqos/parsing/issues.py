"""Collect input errors, so that a parser can report all of them at once.

An `Issue` is located by its path in a parsed tree. It becomes a finding for a pod or NodeSLO, or a `Problem` with
file and line for a configuration file.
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
from netqos.model.texts import format_value, join_alternatives

T = TypeVar("T")

_STEP = re.compile(r"\[([0-9]{1,9})\]|([^.\[\]]+)")

_LONGEST_PLAIN_KEY = 128

MAX_UNKNOWN_KEYS = 8
"""The number of unknown keys reported per map. Each costs a finding and a similarity search."""

Path = tuple[str | int, ...]
"""The location of a value in a tree: map keys and list indexes, outermost first."""


class Code(enum.Enum):
    """The finding code for an input that was rejected in whole or in part."""

    LEVEL = "invalid-level"
    LIMIT = "invalid-limit"
    RULES = "invalid-rules"
    UNKNOWN_KEY = "unknown-key"
    NOT_ENFORCED = "not-enforced"
    POLICY = "invalid-policy"
    TWO_SHAPES = "two-policy-shapes"
    TOTAL = "invalid-total"
    BACKEND = "unknown-backend"


@dataclass(frozen=True, slots=True, kw_only=True)
class Issue:
    """One error in a tree. `message` states the value and what is allowed; `hint` tells the user what to do."""

    code: Code
    path: Path
    message: str
    hint: str = ""

    def finding(self, subject: str) -> Finding:
        """Convert to a warning about `subject`, with the path in front of the message."""
        place = path_text(self.path)
        message = f"{place}: {self.message}" if place else self.message
        return warning(self.code.value, subject, message, hint=self.hint)


class Issues:
    """A collector for the issues of one tree."""

    def __init__(self) -> None:
        self._issues: list[Issue] = []

    def __len__(self) -> int:
        return len(self._issues)

    @property
    def refusals(self) -> int:
        """The number of rejected values. Unknown keys do not count, because their siblings still apply."""
        return sum(issue.code is not Code.UNKNOWN_KEY for issue in self._issues)

    def add(self, code: Code, path: Path, message: str, *, hint: str = "") -> None:
        """Record an issue."""
        self._issues.append(Issue(code=code, path=path, message=message, hint=hint))

    def attempt(self, code: Code, path: Path, parse: Callable[[object], T], value: object) -> T | None:
        """Return `parse(value)`. If it raises `Rejected`, record an issue and return None."""
        try:
            return parse(value)
        except Rejected as problem:
            self.add(code, path, problem.message, hint=problem.hint)
            return None

    def extend(self, others: Issues) -> None:
        """Append the issues of another collector."""
        self._issues.extend(others._issues)

    def collected(self) -> tuple[Issue, ...]:
        """Return all issues in the order recorded."""
        return tuple(self._issues)


def check_keys(tree: Mapping[Any, object], known: Collection[str], path: Path, issues: Issues) -> None:
    """Record an issue for each of the first `MAX_UNKNOWN_KEYS` unknown keys, and one summary for the rest."""
    unknown_keys = [str(key) for key in tree if key not in known]
    for key in unknown_keys[:MAX_UNKNOWN_KEYS]:
        issues.add(Code.UNKNOWN_KEY, (*path, key), unknown_key(key, known), hint="correct or remove it")
    if len(unknown_keys) > MAX_UNKNOWN_KEYS:
        unlisted_count = len(unknown_keys) - MAX_UNKNOWN_KEYS
        message = f"{unlisted_count} more unknown keys; allowed: {join_alternatives(sorted(known))}"
        issues.add(Code.UNKNOWN_KEY, path, message, hint="correct or remove them")


def unknown_key(key: str, known: Collection[str]) -> str:
    """Build the message for an unknown key, suggesting a similar known key."""
    close = similar_key(key, known)
    guess = f" (did you mean {close}?)" if close else ""
    return f"unknown key {format_value(key)}{guess}; allowed: {join_alternatives(sorted(known))}"


def similar_key(key: str, known: Collection[str], *, cutoff: float = 0.6) -> str | None:
    """Return the known key that is most like `key`, ignoring case; `cutoff` is the least similarity, 0 to 1."""
    by_lower = {known_key.lower(): known_key for known_key in known}
    close = difflib.get_close_matches(key[:64].lower(), by_lower, n=1, cutoff=cutoff)
    return by_lower[close[0]] if close else None


def path_text(path: Path) -> str:
    """Format a path as `spec.rules[2].expr`. A key that is very long or unprintable is quoted, cut and escaped."""
    text = "".join(f"[{step}]" if isinstance(step, int) else f".{_key_text(step)}" for step in path)
    return text.removeprefix(".")


def _key_text(key: str) -> str:
    return key if len(key) <= _LONGEST_PLAIN_KEY and key.isprintable() else format_value(key)


def path_of(text: str) -> Path:
    """Parse `backends[1]` into `("backends", 1)`. This inverts `path_text` for plain keys."""
    return tuple(int(index) if index else key for index, key in _STEP.findall(text))


@dataclass(frozen=True, slots=True, kw_only=True)
class Problem:
    """An error in a file. `line` and `column` start at 1; `path` is the key (`loop.interval`) or empty."""

    file: str
    line: int
    column: int
    path: str
    message: str
    hint: str = ""

    def __str__(self) -> str:
        """Format as `file:line:column: path: message (hint)`."""
        place = f"{self.file}:{self.line}:{self.column}"
        text = ": ".join(filter(None, (place, self.path, self.message)))
        return f"{text} ({self.hint})" if self.hint else text


class InvalidConfiguration(Rejected):
    """The configuration is invalid, and none of it was applied.

    `located` holds the problems sorted by file and line, and `problems` their formatted text.
    """

    def __init__(self, problems: Iterable[Problem], *, order: Iterable[str] = ()) -> None:
        """Sort the problems; `order` lists the file names in loading order."""
        places = {name: place for place, name in enumerate(order)}
        self.located = tuple(
            sorted(
                dict.fromkeys(problems),
                key=lambda problem: (places.get(problem.file, 0), problem.line, problem.column),
            )
        )
        first = str(self.located[0]) if self.located else ""
        more = f", and {len(self.located) - 1} more" if len(self.located) > 1 else ""
        super().__init__(
            f"the configuration is invalid: {first}{more}",
            hint="correct the file; the last good configuration stays in use until then",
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
"""The finding codes that mean rejected input. Each has a metric counter, initialised to zero."""

REJECTIONS = frozenset(REASONS)
