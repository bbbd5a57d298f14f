from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netqos.kube import responses
from netqos.kube.responses import (
    EventType,
    Failure,
    FailureKind,
    ListMeta,
    RequestFailed,
    WatchEvent,
    failure_from_event,
    failure_from_status,
    read_event,
    read_object,
    read_page,
)
from tests.unit.kube.json_values import JSON


def named(rest: object, **metadata: object) -> dict[str, object]:
    """Build a minimal list item."""
    return {"metadata": {"name": "x", "uid": "1", **metadata}, "spec": rest}


def read(data: bytes, piece: int = 1 << 20) -> tuple[ListMeta, list[object]]:
    items: list[object] = []
    pieces = (data[at : at + piece] for at in range(0, len(data), piece))
    return read_page(pieces, "Pod", items.append), items


@given(
    items=st.lists(st.builds(named, JSON), max_size=5),
    more=st.dictionaries(
        st.text(max_size=5).filter(lambda key: key not in {"items", "metadata", "kind"}), JSON, max_size=3
    ),
    is_last=st.booleans(),
    form=st.tuples(st.sampled_from([None, 1, "\t"]), st.integers(1, 80), st.sampled_from([1, 1 << 16])),
)
def test_streamed_list_equals_a_full_decode(
    items: list[object],
    more: dict[str, object],
    is_last: bool,
    form: tuple[str | int | None, int, int],
) -> None:
    metadata = {"resourceVersion": "12", **({} if is_last else {"continue": "next"})}
    document = {"kind": "PodList", **more, "metadata": metadata, "items": items}
    indent, piece, least = form
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(responses, "_MIN_READ_BYTES", least)
        meta, streamed_items = read(
            json.dumps(document, indent=indent, ensure_ascii=False).encode() + b"\n", piece
        )
    assert streamed_items == items
    assert meta == ListMeta(version="12", token="" if is_last else "next")


def test_item_is_delivered_before_the_next_arrives() -> None:
    items: list[object] = []
    first, second = (json.dumps(named(rest)).encode() for rest in ("x" * 100_000, 2))

    def pieces() -> Iterator[bytes]:
        yield (b'{"kind": "PodList", "metadata": {"resourceVersion": "3"}, "items": [' + first + b",")
        yield b" " * (1 << 16)
        assert len(items) == 1
        yield second + b"]}"

    assert read_page(pieces(), "Pod", items.append) == ListMeta(version="3", token="")
    assert items == [named("x" * 100_000), named(2)]


def test_oversized_value_is_rejected() -> None:
    given = 0

    def pieces() -> Iterator[bytes]:
        nonlocal given
        yield b'{"kind": "PodList", "metadata": {}, "items": ["'
        while True:
            given += 1
            yield b"x" * (1 << 20)

    with pytest.raises(RequestFailed) as caught:
        read_page(pieces(), "Pod", lambda _item: None)
    assert caught.value.failure.kind is FailureKind.GARBLED
    assert given < 40


@pytest.mark.parametrize("items", ["null", "[]"])
def test_a_list_without_items_is_empty(items: str) -> None:
    data = b'{"items": %s, "metadata": {"resourceVersion": "3"}, "kind": "PodList"}' % items.encode()
    assert read(data) == (ListMeta(version="3", token=""), [])


def test_only_the_kubelet_has_lists_without_a_version() -> None:
    data = b'{"kind": "PodList", "apiVersion": "v1", "metadata": {}, "items": null}'
    assert read_page([data], "Pod", lambda _item: None, has_version=False) == ListMeta(version="", token="")
    with pytest.raises(RequestFailed, match="no resourceVersion"):
        read(data)


WHOLE = {"kind": "PodList", "metadata": {"resourceVersion": "3"}, "items": []}
"""The required fields of a list."""

NO_OBJECTS: list[object] = [
    *("x", 7, None, [], {}, {"metadata": None}, {"metadata": []}, {"metadata": {}}),
    *(named(1, name=""), named(1, name=7), named(1, uid=None), {"metadata": {"name": "x"}}),
]


@pytest.mark.parametrize(
    "wrong",
    [
        {"kind": "Status", "items": None},
        *(
            {"kind": kind}
            for kind in ("Status", "Pod", "NodeList", "List", "podlist", "PodListList", "", None, 7)
        ),
        *({"items": {}}, {"items": ""}, {"items": 0}, {"items": False}),
        *({"items": [named(1), item]} for item in NO_OBJECTS),
        *({"metadata": None}, {"metadata": []}, {"metadata": {}}, {"metadata": {"resourceVersion": ""}}),
        *({"metadata": {"resourceVersion": version}} for version in (7, None, ["3"])),
        {"metadata": {"resourceVersion": "3", "continue": 7}},
    ],
)
def test_json_that_is_not_a_list_is_malformed(wrong: dict[str, object]) -> None:
    assert read(json.dumps(WHOLE).encode())
    with pytest.raises(RequestFailed) as caught:
        read(json.dumps({**WHOLE, **wrong}).encode())
    assert caught.value.failure.kind is FailureKind.GARBLED


@pytest.mark.parametrize("key", list(WHOLE))
def test_list_without_a_required_field_is_malformed(key: str) -> None:
    with pytest.raises(RequestFailed):
        read(json.dumps({name: value for name, value in WHOLE.items() if name != key}).encode())


def test_write_response_is_the_object() -> None:
    event = {"kind": "Event", "metadata": {"name": "x"}}
    assert read_object(json.dumps(event).encode(), "Event") == event


@pytest.mark.parametrize(
    "data",
    [
        *(b"", b"<html>", b"null", b"[]", b'{"kind": "Status", "metadata": {"name": "x"}}'),
        *(b'{"kind": "Event"}', b'{"kind": "Event", "metadata": {}}', b"\xff", b"[" * 200_000),
    ],
)
def test_other_write_response_is_malformed(data: bytes) -> None:
    with pytest.raises(RequestFailed) as caught:
        read_object(data, "Event")
    assert caught.value.failure.kind is FailureKind.GARBLED


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"null",
        b"[]",
        b"{}",
        b"<html>bad gateway</html>",
        b'{"metadata": {}, "items": [{"a": 1}',
        b'{"metadata": {}, "items": [1 2]}',
        b'{"metadata": {}, "items": []} x',
        b'{"metadata": {}, "items": []',
        b'{"metadata": "x", "items": []}',
        b'{"metadata" {}}',
        b"\xff\xfe",
        b'{"metadata": ' + b"[" * 200_000,
    ],
)
def test_non_list_is_malformed(data: bytes) -> None:
    with pytest.raises(RequestFailed) as caught:
        read(data)
    assert caught.value.failure.kind is FailureKind.GARBLED


@given(st.binary(max_size=60))
def test_any_bytes_are_a_list_or_malformed(data: bytes) -> None:
    with contextlib.suppress(RequestFailed):
        read(data)


def test_watch_event_is_decoded() -> None:
    content = {"kind": "Pod", "metadata": {"resourceVersion": "7", "x": 1}}
    line = json.dumps({"type": "MODIFIED", "object": content}).encode()
    assert read_event(line, "Pod") == WatchEvent(type=EventType.MODIFIED, object=content, version="7")


@pytest.mark.parametrize(
    "line",
    [
        *(b"", b"{", b"[]", b"7", b'{"type": "ADDED"}', b'{"type": "ADDED", "object": []}'),
        *(b'{"type": "NEWS", "object": {}}', b'{"type": {}, "object": {}}', b'{"object": {}}', b"\xff"),
        b"[" * 200_000,
        b'{"type": "MODIFIED", "object": {"metadata": {"resourceVersion": "7"}}}',
        b'{"type": "DELETED", "object": {"kind": "Pod", "metadata": {}}}',
        b'{"type": "BOOKMARK", "object": {"kind": "Pod"}}',
        b'{"type": "ADDED", "object": {"kind": "Status", "metadata": {"resourceVersion": "7"}}}',
        b'{"type": "DELETED", "object": {"kind": "Node", "metadata": {"resourceVersion": "7"}}}',
        b'{"type": "ADDED", "object": {"kind": 7, "metadata": {"resourceVersion": "7"}}}',
    ],
)
def test_non_event_is_malformed(line: bytes) -> None:
    with pytest.raises(RequestFailed) as caught:
        read_event(line, "Pod")
    assert caught.value.failure.kind is FailureKind.GARBLED


@pytest.mark.parametrize(
    ("code", "body", "header", "expected"),
    [
        (
            429,
            b'{"message": "slow"}',
            "3",
            Failure(kind=FailureKind.REFUSED, detail="429: slow", code=429, retry_after_s=3),
        ),
        (
            429,
            b'{"message": "slow", "details": {"retryAfterSeconds": 2}}',
            None,
            Failure(kind=FailureKind.REFUSED, detail="429: slow", code=429, retry_after_s=2),
        ),
        (
            *(401, b"no", None),
            Failure(
                kind=FailureKind.REFUSED,
                detail="401: no reason given",
                code=401,
                needs_credential_reload=True,
            ),
        ),
        (503, b"", "Wed, 21 Oct", Failure(kind=FailureKind.REFUSED, detail="503: no reason given", code=503)),
        (500, b"[]", "-1", Failure(kind=FailureKind.REFUSED, detail="500: no reason given", code=500)),
    ],
)
def test_error_status_is_decoded(code: int, body: bytes, header: str | None, expected: Failure) -> None:
    assert failure_from_status(code, body, header) == expected


def test_error_event_becomes_a_failure() -> None:
    line = b'{"type": "ERROR", "object": {"kind": "Status", "code": 410, "message": "too old"}}'
    assert failure_from_event(read_event(line, "Pod")) == Failure(
        kind=FailureKind.REFUSED, detail="410: too old", code=410
    )
