"""Decode API server responses: failures, list pages, watch events and single objects. No I/O.

A response that lacks the required structure is discarded as malformed, because a proxy can return anything with
status 200. Lists are decoded item by item, so a large page neither fills memory nor holds the GIL for long.
"""

from __future__ import annotations

import codecs
import enum
import json
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from netqos.model.texts import format_value

_DECODER = json.JSONDecoder()
_SPACE = re.compile(r"[ \t\r\n]*")
_DELIMITERS = frozenset(" \t\r\n,:]}")
_MIN_READ_BYTES = 1 << 16
_MAX_VALUE_BYTES = 8 << 20
"""Size limit of one JSON value in a list. An object in etcd has at most 1.5 MiB."""


def scan_list(pieces: Iterable[bytes], kind: str, on_item: Callable[[object], None]) -> Mapping[str, object]:
    """Pass each item of a list to `on_item` and return the list's metadata.

    Raise `ValueError` or `RecursionError` unless the input is a list of this kind. Only the top level is parsed here;
    the C decoder parses the values.
    """
    stream = _JsonStream(pieces)
    top_level: dict[str, object] = {}
    stream.expect("{")
    if stream.peek() != "}":
        while True:
            key = stream.value()
            stream.expect(":")
            if key == "items" and stream.peek() == "[":
                _scan_items(stream, on_item)
                _keep(top_level, key, None)
            else:
                _keep(top_level, key, stream.value())
            if stream.peek() == "}":
                break
            stream.expect(",")
    stream.expect("}")
    if stream.peek():
        raise ValueError("trailing data after the list")
    return _list_metadata(top_level, kind)


class _JsonStream:
    """An incremental JSON reader that buffers about one value at a time."""

    def __init__(self, pieces: Iterable[bytes]) -> None:
        self._pieces = iter(pieces)
        self._decode = codecs.getincrementaldecoder("utf-8")().decode
        self._text = ""
        self._at = 0

    def peek(self) -> str:
        """Return the next non-space character without consuming it, or an empty string at the end."""
        while True:
            match = _SPACE.match(self._text, self._at)
            self._at = match.end() if match is not None else self._at
            if self._at < len(self._text):
                return self._text[self._at]
            if not self._fill():
                return ""

    def expect(self, character: str) -> None:
        """Consume this character and any whitespace before it."""
        if self.peek() != character:
            raise ValueError(f"expected {character}")
        self._at += 1

    def value(self) -> object:
        """Consume one value. It must be followed by a delimiter, since `1.` may be the start of `1.5`."""
        self.peek()
        while True:
            try:
                value, end = _DECODER.raw_decode(self._text, self._at)
            except ValueError:
                if not self._fill():
                    raise
                continue
            if self._text[end : end + 1] in _DELIMITERS or not self._fill():
                self._at = end
                return value

    def _fill(self) -> bool:
        """Double the buffer, so that a long value is not reparsed for each chunk. Return False at the end."""
        rest = self._text[self._at :]
        self._at = 0
        if len(rest) > _MAX_VALUE_BYTES:
            raise ValueError(f"a value has more than {_MAX_VALUE_BYTES >> 20} MiB")
        parts: list[bytes] = []
        size = 0
        target_size = max(len(rest), _MIN_READ_BYTES)
        for piece in self._pieces:
            parts.append(piece)
            size += len(piece)
            if size >= target_size:
                break
        self._text = rest + self._decode(b"".join(parts), final=not size)
        return size > 0


def _keep(top_level: dict[str, object], key: object, value: object) -> None:
    if isinstance(key, str) and key in {"kind", "metadata", "items"}:
        top_level[key] = value


def _list_metadata(top_level: Mapping[str, object], expected_kind: str) -> Mapping[str, object]:
    """Check a list's kind and items (Go encodes an empty slice as null), and return its metadata."""
    kind = top_level.get("kind")
    metadata = top_level.get("metadata")
    if kind != expected_kind:
        raise ValueError(f"its kind is {format_value(kind)}, not {expected_kind}")
    if "items" not in top_level or top_level["items"] is not None:
        raise ValueError("it has no items")
    if isinstance(metadata, dict):
        return metadata
    raise ValueError("it has no metadata")


def _checked_item(item: object) -> object:
    metadata = item.get("metadata") if isinstance(item, dict) else None
    names = [metadata.get(key) if isinstance(metadata, dict) else None for key in ("name", "uid")]
    if not all(isinstance(name, str) and name for name in names):
        raise ValueError("an item lacks a name or a uid")
    return item


def _scan_items(stream: _JsonStream, on_item: Callable[[object], None]) -> None:
    stream.expect("[")
    if stream.peek() != "]":
        while True:
            on_item(_checked_item(stream.value()))
            if stream.peek() == "]":
                break
            stream.expect(",")
    stream.expect("]")


class FailureKind(enum.Enum):
    """Why a request failed: no complete response, an error status, or a malformed response."""

    LOST = "lost"
    REFUSED = "refused"
    GARBLED = "garbled"


@dataclass(frozen=True, slots=True, kw_only=True)
class Failure:
    """A failed request. `code` is the HTTP status, if any, and `retry_after_s` the server's Retry-After.

    `needs_credential_reload`: the credentials or certificates may have been rotated and should be reloaded.
    `is_version_too_large`: the server has not reached the requested resource version.
    `is_unexplained_404`: a 404 that names no missing object. Either the kind is not served, or a proxy sent it.
    """

    kind: FailureKind
    detail: str
    code: int = 0
    retry_after_s: float | None = None
    needs_credential_reload: bool = False
    is_version_too_large: bool = False
    is_unexplained_404: bool = False


class RequestFailed(Exception):
    """A request to the API server or the kubelet failed."""

    def __init__(self, failure: Failure) -> None:
        """Use the failure's detail as the message."""
        super().__init__(failure.detail)
        self.failure = failure


@dataclass(frozen=True, slots=True, kw_only=True)
class ListMeta:
    """The resource version and continue token of a list page. `token` is empty on the last page."""

    version: str
    token: str


class EventType(enum.Enum):
    """The type of a watch event."""

    ADDED = "ADDED"
    MODIFIED = "MODIFIED"
    DELETED = "DELETED"
    BOOKMARK = "BOOKMARK"
    ERROR = "ERROR"


@dataclass(frozen=True, slots=True, kw_only=True)
class WatchEvent:
    """A watch event. `version` is the object's resource version, or empty."""

    type: EventType
    object: Mapping[str, object]
    version: str


def read_page(
    pieces: Iterable[bytes], kind: str, on_item: Callable[[object], None], *, has_version: bool = True
) -> ListMeta:
    """Pass each item to `on_item` as it arrives. Raise `RequestFailed` unless the response is a list of `kind`.

    The items are valid only once this function returns. Only the kubelet's lists need `has_version=False`.
    """
    try:
        metadata = scan_list(pieces, f"{kind}List", on_item)
    except (ValueError, RecursionError) as problem:
        raise malformed_response(f"the response is not a list: {_describe(problem)}") from None
    version = metadata.get("resourceVersion", "")
    token = metadata.get("continue", "")
    if not isinstance(version, str) or not isinstance(token, str) or (has_version and not version):
        raise malformed_response("the response is not a list: it has no resourceVersion")
    return ListMeta(version=version, token=token)


def read_object(data: bytes, kind: str) -> Mapping[str, object]:
    """Decode the response to a write. Raise `RequestFailed` if it is not a `kind`: the write may not have happened."""
    try:
        document = json.loads(data)
    except (ValueError, RecursionError) as problem:
        raise malformed_response(f"the response is not JSON: {_describe(problem)}") from None
    if not isinstance(document, dict) or document.get("kind") != kind or not _metadata_text(document, "name"):
        raise malformed_response(f"the response is not a valid {kind}")
    return document


def read_event(line: bytes, kind: str) -> WatchEvent:
    """Decode one watch line. Raise `RequestFailed` unless it is an ERROR or holds a versioned object of `kind`."""
    try:
        document = json.loads(line)
    except (ValueError, RecursionError) as problem:
        raise malformed_response(f"the watch sent invalid JSON: {_describe(problem)}") from None
    type_name = document.get("type") if isinstance(document, dict) else None
    content = document.get("object") if isinstance(document, dict) else None
    if (
        not isinstance(type_name, str)
        or type_name not in EventType.__members__
        or not isinstance(content, dict)
    ):
        raise malformed_response("the watch sent a line that is not an event")
    event = WatchEvent(type=EventType[type_name], object=content, version=version_of(content))
    if event.type is not EventType.ERROR and not (event.version and content.get("kind") == kind):
        raise malformed_response(
            f"the watch sent {type_name} for an object that is not a {kind} with a resourceVersion"
        )
    return event


def version_of(document: Mapping[str, object]) -> str:
    """Return an object's resource version, or an empty string."""
    return _metadata_text(document, "resourceVersion")


def failure_from_status(code: int, data: bytes, retry_after: str | None) -> Failure:
    """Build the failure for an error status. The body is usually a Status object."""
    try:
        document = json.loads(data)
    except (ValueError, RecursionError):
        document = None
    return _status_failure(code, document, retry_after)


def failure_from_event(event: WatchEvent) -> Failure:
    """Build the failure for an ERROR event."""
    code = event.object.get("code")
    return _status_failure(code if isinstance(code, int) else 0, event.object, None)


def connection_failure(detail: str, *, needs_credential_reload: bool = False) -> RequestFailed:
    """Build the exception for a missing or incomplete response."""
    return RequestFailed(
        Failure(kind=FailureKind.LOST, detail=detail, needs_credential_reload=needs_credential_reload)
    )


def malformed_response(detail: str) -> RequestFailed:
    """Build the exception for a malformed response."""
    return RequestFailed(Failure(kind=FailureKind.GARBLED, detail=detail))


def _status_failure(code: int, document: object, retry_after: str | None) -> Failure:
    status = document if isinstance(document, dict) else {}
    message = status.get("message")
    details = status.get("details")
    retry: object = details.get("retryAfterSeconds") if isinstance(details, dict) else None
    if retry_after is not None and retry_after.isascii() and retry_after.isdigit():
        retry = int(retry_after[:6])
    wait_s = float(retry) if isinstance(retry, int) and not isinstance(retry, bool) and retry >= 0 else None
    reason = message[:200] if isinstance(message, str) and message else "no reason given"
    # With an empty token file or a failed exec plugin, the client sends no credentials, and gets 403 instead of 401.
    was_anonymous = code == 403 and '"system:anonymous"' in str(message)
    names_object = status.get("kind") == "Status" and isinstance(details, dict) and details.get("name")
    return Failure(
        kind=FailureKind.REFUSED,
        detail=f"{code}: {reason}",
        code=code,
        retry_after_s=wait_s,
        needs_credential_reload=code == 401 or was_anonymous,
        is_version_too_large=_has_cause(details, "ResourceVersionTooLarge"),
        is_unexplained_404=code == 404 and not names_object,
    )


def _has_cause(details: object, reason: str) -> bool:
    causes = details.get("causes") if isinstance(details, dict) else None
    return isinstance(causes, list) and any(
        isinstance(cause, dict) and cause.get("reason") == reason for cause in causes
    )


def _metadata_text(document: Mapping[str, object], key: str) -> str:
    metadata = document.get("metadata")
    text = metadata.get(key) if isinstance(metadata, dict) else None
    return text if isinstance(text, str) else ""


def _describe(problem: Exception) -> str:
    return str(problem)[:100]
