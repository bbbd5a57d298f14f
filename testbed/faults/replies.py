"""The fault proxy's substitute replies, the rules that select them, and its request records."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TypeAlias
from urllib.parse import parse_qs, urlsplit

REASONS = {
    400: "BadRequest",
    401: "Unauthorized",
    403: "Forbidden",
    404: "NotFound",
    409: "Conflict",
    410: "Expired",
    429: "TooManyRequests",
    500: "InternalError",
    503: "ServiceUnavailable",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """A received request. `status` is the response code, or None if no response was sent."""

    method: str
    path: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    body: bytes = b""
    status: int | None = None

    @property
    def is_watch(self) -> bool:
        """Whether this is a Kubernetes watch request."""
        return self.query.get("watch") in {"1", "true", "True"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Body:
    """A complete response. The default headers declare JSON, whatever `content` holds."""

    content: bytes
    status: int = 200
    headers: Mapping[str, str] = field(default_factory=lambda: {"Content-Type": "application/json"})


@dataclass(frozen=True, slots=True)
class HalfBody:
    """The first half of the server's response body, framed as a complete response."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CutBody:
    """The first half of the server's response body, followed by a reset or a normal close."""

    reset: bool = True


@dataclass(frozen=True, slots=True)
class Silence:
    """The headers of a 200 response, followed by no body."""


@dataclass(frozen=True, slots=True)
class NoAnswer:
    """No response, with the connection left open."""


@dataclass(frozen=True, slots=True)
class HangUp:
    """A connection reset once the request has arrived."""


Reply: TypeAlias = Body | HalfBody | CutBody | Silence | NoAnswer | HangUp


def status(code: int, *, retry_after_s: int | None = None, message: str = "by the fault proxy") -> Body:
    """Build a Kubernetes Status error. `retry_after_s` sets both the header and the details field."""
    document = _status_object(code, message)
    headers = {"Content-Type": "application/json"}
    if retry_after_s is not None:
        headers["Retry-After"] = str(retry_after_s)
        document["details"] = {"retryAfterSeconds": retry_after_s}
    return Body(content=json.dumps(document).encode(), status=code, headers=headers)


def gone(message: str = "too old resource version: 1 (2)") -> Body:
    """Build a successful watch response whose only event is a 410 Gone error."""
    event = {"type": "ERROR", "object": _status_object(410, message)}
    return Body(content=json.dumps(event).encode() + b"\n")


def _status_object(code: int, message: str) -> dict[str, object]:
    return {
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": message,
        "reason": REASONS.get(code, ""),
        "code": code,
    }


@dataclass(slots=True, kw_only=True)
class Rule:
    """Selects the requests that get `reply`. None matches anything; `left` counts remaining uses (None: unlimited)."""

    reply: Reply
    method: str | None = None
    path: str = ""
    watch: bool | None = None
    left: int | None = None

    def takes(self, request: Request) -> bool:
        """Return whether the rule matches the request, and count the use if so."""
        matches = (
            self.left != 0
            and self.method in {None, request.method}
            and self.path in request.path
            and self.watch in {None, request.is_watch}
        )
        if matches and self.left is not None:
            self.left -= 1
        return matches


def parse_request(
    method: bytes, target: bytes, headers: list[tuple[bytes, bytes]], body: bytes = b""
) -> Request:
    """Build a `Request`. For a repeated query key, the last value wins."""
    parts = urlsplit(target.decode("ascii"))
    return Request(
        method=method.decode("ascii"),
        path=parts.path,
        query={key: values[-1] for key, values in parse_qs(parts.query, keep_blank_values=True).items()},
        headers={name.decode("latin-1").lower(): value.decode("latin-1") for name, value in headers},
        body=body,
    )
