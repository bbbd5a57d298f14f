"""Format a log event as JSON or as text.

Values may come from untrusted input such as annotations. They are escaped and truncated, so that they cannot add lines
or control characters to the log.
"""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

MAX_VALUE_CHARS = 4096
"""Longer values are truncated. journald's own limit is 48 KiB per line."""

MAX_TRACEBACK_CHARS = 16384
"""Longer tracebacks lose their beginning, because the end names the error."""

_LEADING_KEYS = ("time", "level", "event", "logger")
_SYSLOG_PRIORITIES = {"debug": 7, "info": 6, "warning": 4, "error": 3, "critical": 2}


def render_json(event: Mapping[str, Any]) -> str:
    """Format a JSON object with time (UTC), level, event and logger first, then the other keys in order."""
    stamp = datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    fields = {"time": stamp, **{key: event[key] for key in _LEADING_KEYS if key in event}}
    fields |= {key: value for key, value in event.items() if key not in fields}
    return json.dumps(
        {str(key): _truncate(str(key), value) for key, value in fields.items()}, default=_safe_str
    )


def render_text(event: Mapping[str, Any]) -> str:
    """Format `12:03:04.567 warning event key=value`, followed by the traceback on indented lines."""
    stamp = datetime.now().astimezone().strftime("%H:%M:%S.%f")[:-3]
    parts = [stamp, f"{event.get('level', ''):7}", _quote(event.get("event", ""))]
    rest = {key: value for key, value in event.items() if key not in {*_LEADING_KEYS, "exception"}}
    parts += [f"{key}={_quote(_truncate(str(key), value))}" for key, value in rest.items()]
    trace = str(_truncate("exception", event.get("exception", "")))
    lines = ["".join(char if char.isprintable() else "?" for char in line) for line in trace.splitlines()]
    return "\n    ".join([" ".join(parts), *lines])


def syslog_prefix(level: str) -> str:
    """Return the sd-daemon(3) priority prefix for a line on stderr."""
    return f"<{_SYSLOG_PRIORITIES.get(level, 6)}>"


def _quote(value: object) -> str:
    text = value if isinstance(value, str) else _safe_str(value)
    is_plain = bool(text) and text.isprintable() and not any(mark in text for mark in " \"'=")
    return text if is_plain else json.dumps(text)


def _truncate(key: str, value: object) -> object:
    if isinstance(value, float) and not math.isfinite(value):
        return str(value)
    if not isinstance(value, str | int | float | bool | None):
        value = value if _is_small(value) else _safe_str(value)
    if not isinstance(value, str):
        return value
    if key == "exception":
        excess = len(value) - MAX_TRACEBACK_CHARS
        return value if excess <= 0 else f"({excess} characters omitted)...{value[-MAX_TRACEBACK_CHARS:]}"
    excess = len(value) - MAX_VALUE_CHARS
    return value if excess <= 0 else f"{value[:MAX_VALUE_CHARS]}...({excess} characters omitted)"


def _is_small(value: object) -> bool:
    """Check whether a container is valid JSON and short enough to be logged as it is."""
    if not isinstance(value, dict | list | tuple):
        return False
    try:
        return len(json.dumps(value, allow_nan=False)) <= MAX_VALUE_CHARS
    except (TypeError, ValueError, RecursionError):
        return False


def _safe_str(value: object) -> str:
    try:
        return str(value)
    except Exception as error:  # noqa: BLE001 - a plugin's broken __str__ must not fail the log call
        return f"<unprintable {type(value).__name__}: {type(error).__name__}>"
