"""Thread-safe HTTP client for the API server that returns responses as raw bytes.

Every request has a connect timeout and a read timeout, and TCP keepalive detects a dead peer within 25 s. All threads
share one connection pool. Callers reload the credentials after a 401 or a TLS error.
"""

from __future__ import annotations

import contextlib
import json
import ssl
import threading
from collections.abc import Iterator, Mapping
from dataclasses import replace
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import urllib3

from netqos.kube import credentials
from netqos.kube.credentials import SOCKET_OPTIONS, Credentials, load_in_cluster, load_kubeconfig
from netqos.kube.discovery import lookups_for, unconfirmed
from netqos.kube.responses import RequestFailed, connection_failure, failure_from_status, malformed_response

CONNECT_TIMEOUT_S = 5.0
READ_TIMEOUT_S = 15.0
MAX_RESPONSE_BYTES = 64 << 20
"""Size limit of one object or list page. An object in etcd has at most 1.5 MiB."""

MAX_UNPAGED_BYTES = 2 << 30
"""Size limit of an unpaged list, which is decoded as a stream: over a thousand objects of etcd's maximum size."""

_CHUNK_BYTES = 1 << 16
_MAX_CAUSE_DEPTH = 16


class Response:
    """A streaming response that the caller must close. Reads raise `RequestFailed`."""

    def __init__(self, raw: Any) -> None:
        """Wrap an unread urllib3 response."""
        self._raw = raw

    def read_all(self) -> bytes:
        """Read the whole body."""
        return b"".join(self.pieces())

    def pieces(self, max_bytes: int = MAX_RESPONSE_BYTES) -> Iterator[bytes]:
        """Yield the body in chunks as it arrives; raise `RequestFailed` beyond `max_bytes`."""
        size = 0
        while part := self.read_some():
            size += len(part)
            if size > max_bytes:
                raise malformed_response(f"the response exceeds {max_bytes >> 20} MiB")
            yield part

    def read_some(self) -> bytes:
        """Return the next available bytes, or no bytes at the end of the body."""
        try:
            data: bytes = self._raw.read1(_CHUNK_BYTES)
        except Exception as problem:
            raise _classify(problem) from problem
        return data

    def set_read_timeout(self, seconds: float) -> None:
        """Set the timeout of subsequent reads."""
        connection = getattr(self._raw, "connection", None)
        sock = getattr(connection, "sock", None)
        if sock is not None:
            sock.settimeout(seconds)

    def interrupt(self) -> None:
        """Unblock a `read_some` in another thread."""
        with contextlib.suppress(ValueError, RuntimeError, OSError):
            self._raw.shutdown()

    def close(self) -> None:
        """Return the connection to the pool if the body was fully read; otherwise close it."""
        if getattr(self._raw, "connection", None) is not None:
            self._raw.close()
        self._raw.release_conn()


class Connection:
    """An authenticated client of one API server, shared by several threads."""

    def __init__(self, kubeconfig: Path | None = None) -> None:
        """Use `kubeconfig`, or the pod's service account if it is None. Credentials are loaded on first use."""
        self._kubeconfig = kubeconfig
        self._lock = threading.Lock()
        self._credentials: Credentials | None = None
        self._generation = 0

    def request(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, object] | None = None,
        body: object = None,
        content_type: str = "application/json",
        accept: str = "application/json",
        read_s: float = READ_TIMEOUT_S,
    ) -> Response:
        """Send a request and return once the headers arrive. Raise `RequestFailed` unless the status is 2xx.

        A failure has the code 404 only if the API server itself shows that the object or its kind is missing.
        """
        loaded = self._load_credentials()
        url = f"{loaded.url}{path}"
        if query:
            url = f"{url}?{urlencode(query)}"
        headers = {"Accept": accept, "User-Agent": "netqosd", **self._authorization(loaded)}
        if body is not None:
            headers["Content-Type"] = content_type
        try:
            return _raise_for_status(
                _send(loaded.pool, method, url, headers=headers, body=body, read_s=read_s)
            )
        except RequestFailed as problem:
            if problem.failure.is_unexplained_404 and not self._is_unserved(path):
                raise RequestFailed(unconfirmed(problem.failure)) from problem
            raise _with_ca(problem, loaded.ca_file) from problem

    def bearer(self) -> Mapping[str, str]:
        """Return the authentication headers, which the kubelet accepts too."""
        return self._authorization(self._load_credentials())

    @property
    def generation(self) -> int:
        """The number of times the credentials have been loaded."""
        return self._generation

    def reload(self, seen: int) -> None:
        """Reload the credentials on the next request, unless that has already happened since generation `seen`."""
        with self._lock:
            if self._generation == seen and self._credentials is not None:
                self._credentials.pool.clear()
                self._credentials = None

    def check_credentials(self) -> str:
        """Return why the credentials cannot be loaded, or an empty string if they can."""
        try:
            self.bearer()
        except RequestFailed as problem:
            return problem.failure.detail
        return ""

    def close(self) -> None:
        """Close idle connections."""
        self.reload(self._generation)

    def _is_unserved(self, path: str) -> bool:
        for lookup in lookups_for(path):
            with contextlib.closing(self.request("GET", lookup.path)) as response:
                if lookup.shows_absence(response.read_all()):
                    return True
        return False

    def _load_credentials(self) -> Credentials:
        with self._lock:
            if self._credentials is None:
                try:
                    self._credentials = (
                        load_in_cluster() if self._kubeconfig is None else load_kubeconfig(self._kubeconfig)
                    )
                except Exception as problem:
                    raise self._credentials_error(problem) from problem
                self._generation += 1
            return self._credentials

    def _credentials_error(self, problem: Exception) -> RequestFailed:
        path = credentials.SERVICE_ACCOUNT if self._kubeconfig is None else self._kubeconfig
        return connection_failure(
            f"no usable credentials in {path}: {_describe(problem)}", needs_credential_reload=True
        )

    def _authorization(self, loaded: Credentials) -> dict[str, str]:
        try:
            return loaded.headers()
        except Exception as problem:  # may reread the token file
            raise self._credentials_error(problem) from problem


def loopback_get(url: str, headers: Mapping[str, str]) -> Response:
    """GET from the local kubelet without verifying its certificate, which is usually self-signed."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    # The warning would repeat on every poll, and an operator cannot act on it.
    urllib3.disable_warnings(urllib3.exceptions.InsecureRequestWarning)
    pool = urllib3.PoolManager(ssl_context=context, retries=False, socket_options=SOCKET_OPTIONS)
    return _raise_for_status(_send(pool, "GET", url, headers=headers, body=None, read_s=READ_TIMEOUT_S))


def _send(
    pool: Any, method: str, url: str, *, headers: Mapping[str, str], body: object, read_s: float
) -> Any:
    try:
        return pool.request(
            method,
            url,
            body=None if body is None else json.dumps(body).encode(),
            headers=dict(headers),
            timeout=urllib3.Timeout(connect=CONNECT_TIMEOUT_S, read=read_s),
            preload_content=False,
            retries=False,
            redirect=False,
        )
    except Exception as problem:
        raise _classify(problem) from problem


def _raise_for_status(raw: Any) -> Response:
    response = Response(raw)
    if raw.status < 300:
        return response
    try:
        data = response.read_all()
    except RequestFailed:
        data = b""
    finally:
        response.close()
    raise RequestFailed(failure_from_status(raw.status, data, raw.headers.get("Retry-After")))


def _classify(problem: Exception) -> RequestFailed:
    """Classify a transport exception. A TLS error triggers a reload, because a certificate may have been rotated."""
    seen: BaseException | None = problem
    for _ in range(_MAX_CAUSE_DEPTH):
        if seen is None:
            break
        if isinstance(seen, ssl.SSLError | FileNotFoundError | PermissionError):
            # File errors come from certificate files, which are read per connection; Python omits the path.
            return connection_failure(f"TLS: {_describe(seen)}", needs_credential_reload=True)
        if isinstance(seen, HTTPException):
            # Includes a truncated chunk, which is also a ValueError although the earlier data was valid.
            return connection_failure(_describe(seen))
        if isinstance(seen, ValueError) and not isinstance(seen, OSError):
            return malformed_response(_describe(seen))
        seen = seen.__cause__ or seen.__context__ or _reason(seen)
    return connection_failure(_describe(problem))


def _with_ca(problem: RequestFailed, ca_file: object) -> RequestFailed:
    """Add the CA file's path to a TLS failure."""
    failure = problem.failure
    if not failure.detail.startswith("TLS: ") or not ca_file:
        return problem
    return RequestFailed(replace(failure, detail=f"{failure.detail} (CA file: {ca_file})"))


def _reason(problem: BaseException) -> BaseException | None:
    """Return the exception that urllib3 wrapped, if any."""
    reason = getattr(problem, "reason", None)
    return reason if isinstance(reason, BaseException) else None


def _describe(problem: BaseException) -> str:
    return f"{type(problem).__name__}: {' '.join(str(problem).split())}"[:200]
