"""A minimal JSON client for tests, deliberately independent of the client that netqosd uses."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Mapping
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import urllib3

Document = dict[str, Any]

JSON = "application/json"
MERGE = "application/merge-patch+json"
APPLY = "application/apply-patch+yaml"
COLLECTION_TIMEOUT_S = 300.0


class ApiError(Exception):
    """An error response. `status` is the HTTP status, and `body` is the Status object or text."""

    def __init__(self, status: int, body: Document | str, call: str) -> None:
        """Describe the failed request `call` in the message."""
        message = body.get("message") if isinstance(body, dict) else body
        super().__init__(f"{call}: {status} {message}")
        self.status = status
        self.body = body


class Api:
    """A thread-safe client for one user of an API server. Close it, or use it as a context manager."""

    def __init__(self, url: str, ca_file: Path, token: str | None, *, timeout_s: float = 20) -> None:
        self.url = url
        self.ca_file = ca_file
        self.token = token
        self._timeout_s = timeout_s
        self._pool = self._new_pool()

    def __enter__(self) -> Api:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections. The next request opens new ones."""
        self._pool.close()
        self._pool = self._new_pool()

    def as_user(self, token: str | None) -> Api:
        """Return a client for the same server with another token, or an anonymous one for None."""
        return Api(self.url, self.ca_file, token, timeout_s=self._timeout_s)

    def call(
        self,
        method: str,
        path: str,
        body: object = None,
        *,
        query: Mapping[str, object] | None = None,
        content: str = JSON,
        timeout_s: float | None = None,
    ) -> Document:
        """Send a request and return the response object. Raises `ApiError` for a status of 400 or above."""
        response = self._pool.request(
            method,
            _target(path, query),
            body=None if body is None else json.dumps(body).encode(),
            headers=self._headers(content),
            timeout=timeout_s or self._timeout_s,
        )
        document = _decode(response.data)
        if response.status >= 400 or isinstance(document, str):
            raise ApiError(response.status, document, f"{method} {path}")
        return document

    def get(self, path: str, **query: object) -> Document:
        """GET an object or a list."""
        return self.call("GET", path, query=query)

    def create(self, path: str, body: Document, **query: object) -> Document:
        """POST an object to its collection."""
        return self.call("POST", path, body, query=query)

    def patch(self, path: str, body: Document, **query: object) -> Document:
        """Apply a JSON merge patch, in which null removes a key."""
        return self.call("PATCH", path, body, query=query, content=MERGE)

    def delete(self, path: str, **query: object) -> Document:
        """DELETE an object."""
        return self.call("DELETE", path, query=query)

    def delete_collection(self, path: str, **query: object) -> None:
        """DELETE every object that the query selects, which can take minutes on a loaded machine.

        The server aborts a request after its own timeout (60 s), so the request is repeated until it completes.
        """
        deadline_s = time.monotonic() + COLLECTION_TIMEOUT_S
        while True:
            try:
                self.call("DELETE", path, query=query, timeout_s=COLLECTION_TIMEOUT_S)
            except ApiError as error:
                if error.status != HTTPStatus.GATEWAY_TIMEOUT or time.monotonic() > deadline_s:
                    raise
            else:
                return

    def apply(self, path: str, body: Document, **query: object) -> Document:
        """Apply an object server-side. `dryRun="All"` stores nothing."""
        return self.call(
            "PATCH", path, body, query={"fieldManager": "tests", "force": "true", **query}, content=APPLY
        )

    def watch(self, path: str, *, timeout_s: float = 10, **query: object) -> Iterator[Document]:
        """Yield watch events until the server ends the watch, after at most `timeout_s` (whole seconds)."""
        response = self._pool.request(
            "GET",
            _target(path, {"watch": "1", "timeoutSeconds": int(timeout_s), **query}),
            headers=self._headers(JSON),
            timeout=urllib3.Timeout(connect=self._timeout_s, read=timeout_s + 5),
            preload_content=False,
        )
        try:
            if response.status >= 400:
                raise ApiError(response.status, _decode(response.data), f"watch {path}")
            for line in _lines(response):
                yield json.loads(line)
        finally:
            response.close()

    def path_of(self, document: Document, *, namespace: str | None = None) -> str:
        """Return an object's path, using API discovery. Raises LookupError for an unknown kind."""
        version = document["apiVersion"]
        kind = document["kind"]
        meta = document["metadata"]
        base = f"/apis/{version}" if "/" in version else f"/api/{version}"
        for resource in self.get(base)["resources"]:
            if resource["kind"] == kind and "/" not in resource["name"]:
                place = meta.get("namespace") or namespace or "default"
                inside = f"/namespaces/{place}" if resource["namespaced"] else ""
                return f"{base}{inside}/{resource['name']}/{meta['name']}"
        raise LookupError(f"the server knows no {kind} in {version}")

    def _new_pool(self) -> urllib3.HTTPSConnectionPool:
        """Create a single-host pool. Unlike a PoolManager, it closes its connections on request."""
        host, _, port = self.url.removeprefix("https://").rpartition(":")
        return urllib3.HTTPSConnectionPool(
            host, int(port), ca_certs=str(self.ca_file), cert_reqs="CERT_REQUIRED", maxsize=8, retries=False
        )

    def _headers(self, content: str) -> dict[str, str]:
        headers = {"Accept": JSON, "Content-Type": content}
        return headers if self.token is None else {**headers, "Authorization": f"Bearer {self.token}"}


def _target(path: str, query: Mapping[str, object] | None) -> str:
    return f"{path}?{urlencode(query)}" if query else path


def _decode(data: bytes) -> Document | str:
    text = data.decode(errors="replace")
    try:
        document: Document = json.loads(text)
    except ValueError:
        return text
    return document


def _lines(response: urllib3.BaseHTTPResponse) -> Iterator[bytes]:
    rest = b""
    for part in response.stream(1 << 16):
        *whole, rest = (rest + part).split(b"\n")
        yield from whole
