"""Decode untrusted JSON from annotations. The only exception raised is `Rejected`."""

from __future__ import annotations

import json
import re

from netqos.errors import Rejected
from netqos.model.texts import MAX_ANNOTATION_LENGTH, TOO_LONG

# A string (closed or not, which keeps the scan linear), or a comma before a closing bracket.
_TRAILING_COMMA = re.compile(r'"(?:[^"\\]|\\.)*"?|(,)(?=\s*[}\]])', re.DOTALL)


class Repeated:
    """The placeholder for the value of a duplicate key. Every value parser rejects it."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "a value given more than once"


REPEATED = Repeated()


def load_json(text: str) -> object:
    """Decode JSON, accepting trailing commas but not NaN or Infinity.

    A duplicate key gets the value `REPEATED`. Raises `Rejected` if the text is malformed, longer than 64 KiB or
    nested too deeply.
    """
    if len(text) > MAX_ANNOTATION_LENGTH:
        raise Rejected(f"{TOO_LONG}, so it is not parsed", hint="shorten the JSON")
    try:
        return _decode(text)
    except Rejected as problem:
        try:
            return _decode(_without_trailing_commas(text))
        except Rejected:
            raise problem from None


def _decode(text: str) -> object:
    try:
        return json.loads(text, object_pairs_hook=_object, parse_constant=_reject_constant)
    except json.JSONDecodeError as problem:
        raise Rejected(
            f"invalid JSON ({problem.msg}, character {problem.pos + 1})", hint="write one JSON object"
        ) from None
    except (RecursionError, ValueError) as problem:
        # ValueError: an integer with more digits than Python converts.
        reason = "nested too deeply" if isinstance(problem, RecursionError) else "an integer is too long"
        raise Rejected(f"invalid JSON: {reason}", hint="write one flat JSON object") from None


def _object(pairs: list[tuple[str, object]]) -> dict[str, object]:
    members: dict[str, object] = {}
    for key, value in pairs:
        members[key] = REPEATED if key in members else value
    return members


def _reject_constant(word: str) -> object:
    raise Rejected(f"invalid JSON: {word} is no number", hint="write a finite number")


def _without_trailing_commas(text: str) -> str:
    """Replace trailing commas outside strings with spaces, which preserves error positions."""
    return _TRAILING_COMMA.sub(lambda match: " " if match[1] else match[0], text)
