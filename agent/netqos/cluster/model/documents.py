"""Read values from decoded Kubernetes objects. A value of the wrong type counts as absent, so nothing raises."""

from __future__ import annotations

import sys
from datetime import UTC, datetime, timedelta
from fractions import Fraction
from typing import Any

from netqos.kube.qos_class import parse_quantity

Json = dict[str, Any]

_EPOCH = datetime.fromtimestamp(0, UTC)
_FIRST_S = datetime(1, 1, 1, tzinfo=UTC).timestamp()
_LAST_S = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC).timestamp()


def dig(document: object, *keys: str | int) -> Any:
    """Return the value under nested keys and list indexes, or None."""
    for key in keys:
        if isinstance(document, dict):
            document = document.get(key)
        elif isinstance(document, list) and isinstance(key, int) and key < len(document):
            document = document[key]
        else:
            return None
    return document


def mapping(document: object, *keys: str | int) -> Json:
    """Return the object under nested keys, or an empty one."""
    value = dig(document, *keys)
    return value if isinstance(value, dict) else {}


def sequence(document: object, *keys: str | int) -> list[Any]:
    """Return the list under nested keys, or an empty one."""
    value = dig(document, *keys)
    return value if isinstance(value, list) else []


def text(document: object, *keys: str) -> str:
    """Return the string under nested keys, or an empty one."""
    value = dig(document, *keys)
    return value if isinstance(value, str) else ""


def shared_text(document: object, *keys: str) -> str:
    """Return `text`, interned: for values that many records repeat."""
    return sys.intern(text(document, *keys))


def count(document: object, *keys: str | int) -> int | None:
    """Return the non-negative integer under nested keys, or None."""
    value = dig(document, *keys)
    return value if isinstance(value, int) and not isinstance(value, bool) and value >= 0 else None


def quantity(value: object) -> Fraction:
    """Parse any Kubernetes quantity; return 0 if it is invalid or negative."""
    return parse_quantity(value)


def parse_time(value: object) -> float | None:
    """Parse an RFC 3339 time into Unix seconds. Return None if it is invalid or has no time zone.

    A time whose offset takes it outside the years 1 to 9999 is invalid too.
    """
    try:
        moment = datetime.fromisoformat(value) if isinstance(value, str) else None
        return None if moment is None or moment.tzinfo is None else moment.astimezone(UTC).timestamp()
    except (ValueError, OverflowError):
        return None


def format_time(seconds: float) -> str:
    """Format Unix seconds in RFC 3339, to the second. A time outside the years 1 to 9999 becomes the nearest inside."""
    moment = _EPOCH + timedelta(seconds=min(max(seconds, _FIRST_S), _LAST_S))
    return f"{moment.replace(tzinfo=None).isoformat(timespec='seconds')}Z"


def format_micro_time(seconds: float) -> str:
    """Format Unix seconds as a Lease's MicroTime."""
    return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
