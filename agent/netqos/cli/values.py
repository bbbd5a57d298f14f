"""Argument types for argparse. An invalid value is a usage error."""

from __future__ import annotations

import re
from argparse import ArgumentTypeError
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import pairwise

MAX_COUNT = 1_000_000
MIN_FILE_BYTES = 100_000
MAX_DURATION_S = 24 * 3600.0
POD_ORDERS = ("rate", "egress", "ingress", "packets", "throttled", "dropped", "name")

_NEGATIVE = re.compile(r"-\.?[0-9]")


def whole_number(text: str) -> int:
    """Parse an integer from 1 to `MAX_COUNT`."""
    value = int(text) if re.fullmatch(r"[+-]?[0-9]{1,9}", text) else 0
    if not 1 <= value <= MAX_COUNT:
        raise ArgumentTypeError(f"{text!r} is not a whole number from 1 to {MAX_COUNT}")
    return value


def interval(text: str) -> float:
    """Parse the time between two screen updates: seconds, or a duration such as `2s`."""
    value = seconds(text)
    if not 0.05 <= value <= 3600:
        raise ArgumentTypeError(f"{text!r} is not a duration from 0.05 to 3600 seconds, such as 500ms or 2s")
    return value


def time_span(text: str) -> float:
    """Parse a duration of at most a day, such as `90` or `10m`, into seconds."""
    value = seconds(text)
    if not 0 < value <= MAX_DURATION_S:
        raise ArgumentTypeError(
            f"{text!r} is not a duration over 0s and up to 24h, such as 90s, 10m or 1h30m"
        )
    return value


def seconds(text: str) -> float:
    """Parse a number of seconds or a duration. Anything else gives NaN, which fails every range check."""
    with suppress(ValueError):
        return float(text)
    from netqos.errors import Rejected  # noqa: PLC0415 - keeps other commands' start fast
    from netqos.parsing.scalars import parse_duration  # noqa: PLC0415 - as above

    try:
        return parse_duration(text)
    except Rejected:
        return float("nan")


def bandwidth(text: str) -> str:
    """Rewrite `10Mbit` as the quantity `10M`, which the status API takes. The daemon validates the value."""
    from netqos.model.quantities import strip_bit_unit  # noqa: PLC0415 - keeps other commands' start fast

    return strip_bit_unit(text)


def file_size(text: str) -> int:
    """Parse a size in bytes with an optional decimal suffix, such as `64M`."""
    if count := _file_bytes(text):
        return count
    from netqos.model.quantities import size_suggestion  # noqa: PLC0415 - keeps other commands' start fast

    # Binary suffixes are not accepted, so suggest 64M for 64MiB.
    suggestion = size_suggestion(text.replace("i", ""), lambda spelling: _file_bytes(spelling) is not None)
    raise ArgumentTypeError(f"{text!r} is not a size of 100k or more, such as 500k, 64M or 1G{suggestion}")


def _file_bytes(text: str) -> int | None:
    value = re.fullmatch(r"([0-9]{1,12})([kMGT]?)", text)
    scale = {"": 1, "k": 10**3, "M": 10**6, "G": 10**9, "T": 10**12}
    count = int(value[1]) * scale[value[2]] if value is not None else 0
    return count if MIN_FILE_BYTES <= count <= 10**15 else None


def pod(text: str) -> str:
    """Accept a non-empty pod reference; the daemon checks that the pod exists."""
    return _non_empty(text, "give NAMESPACE/POD, a workload name or a UID")


def path(text: str) -> str:
    """Accept a non-empty path."""
    return _non_empty(text, "give a path, or leave the option out for the default")


def selector(text: str) -> str:
    """Accept a non-empty label selector; the API server validates it."""
    return _non_empty(text, "give a node label selector; kubernetes.io/os matches every node")


def _non_empty(text: str, hint: str) -> str:
    if not text.strip():
        raise ArgumentTypeError(f"{text!r} is empty: {hint}")
    return text


def join_negative_values(words: Sequence[str]) -> list[str]:
    """Rewrite `--option -5M` as `--option=-5M`, so that argparse does not take the value for an option."""

    def joined() -> Iterator[str]:
        taken = False
        for word, following in pairwise([*words, ""]):
            if taken:
                taken = False
            elif word.startswith("--") and "=" not in word and _NEGATIVE.match(following):
                taken = True
                yield f"{word}={following}"
            else:
                yield word

    return list(joined())
