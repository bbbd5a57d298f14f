"""Push a container image to a registry, with the HTTP API of the OCI distribution specification."""

from __future__ import annotations

import gzip
import hashlib
import http.client
import io
import json
import platform
import tarfile
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

from netqos.errors import NetqosError

_NAME = "job"
_TAG = "1"
IMAGE = f"{_NAME}:{_TAG}"

_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
_MEDIA_TYPE = "application/vnd.oci.image."


def push(registry: str, files: Iterable[Path]) -> None:
    """Push `IMAGE` with one layer for each file. `registry` is an address and a port."""
    layers = []
    diff_ids = []
    with closing(http.client.HTTPConnection(registry, timeout=60)) as connection:
        for path in files:
            archive = _archive(path)
            diff_ids.append(_digest(archive))
            layers.append(
                _push_blob(connection, "layer.v1.tar+gzip", gzip.compress(archive, compresslevel=0))
            )
        config = {
            "architecture": _ARCHITECTURES.get(platform.machine(), platform.machine()),
            "os": "linux",
            "rootfs": {"type": "layers", "diff_ids": diff_ids},
        }
        media_type = f"{_MEDIA_TYPE}manifest.v1+json"
        manifest = {
            "schemaVersion": 2,
            "mediaType": media_type,
            "config": _push_blob(connection, "config.v1+json", json.dumps(config).encode()),
            "layers": layers,
        }
        _send(
            connection,
            "PUT",
            f"/v2/{_NAME}/manifests/{_TAG}",
            json.dumps(manifest).encode(),
            media_type=media_type,
        )


def _archive(path: Path) -> bytes:
    buffer = io.BytesIO()
    entry = tarfile.TarInfo(path.name)
    entry.size = path.stat().st_size
    with tarfile.open(fileobj=buffer, mode="w") as archive, path.open("rb") as content:
        archive.addfile(entry, content)
    return buffer.getvalue()


def _digest(blob: bytes) -> str:
    return f"sha256:{hashlib.sha256(blob).hexdigest()}"


def _push_blob(connection: http.client.HTTPConnection, kind: str, blob: bytes) -> dict[str, object]:
    """Upload a blob, and return its descriptor."""
    digest = _digest(blob)
    upload = _send(connection, "POST", f"/v2/{_NAME}/blobs/uploads/")
    _send(connection, "PUT", f"{upload}&digest={digest}", blob)
    return {"mediaType": _MEDIA_TYPE + kind, "digest": digest, "size": len(blob)}


def _send(
    connection: http.client.HTTPConnection,
    method: str,
    url: str,
    body: bytes = b"",
    *,
    media_type: str = "application/octet-stream",
) -> str:
    """Make a request, and return the response's location."""
    connection.request(method, url, body, {"Content-Type": media_type})
    response = connection.getresponse()
    text = response.read().decode()
    if response.status not in {http.client.CREATED, http.client.ACCEPTED}:
        raise NetqosError(f"status {response.status}: {text}", subject=f"{method} {url}")
    return response.getheader("Location", "")
