"""Read an image from a Docker archive, and write it again with the release's tag and labels."""

from __future__ import annotations

import contextlib
import hashlib
import io
import json
import tarfile
from collections.abc import Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import IO, Any

from tools.release.commands import ReleaseFailed

VERSION_LABEL = "org.opencontainers.image.version"
REVISION_LABEL = "org.opencontainers.image.revision"

_SBOM = PurePosixPath("usr/share/netqos/sbom.cdx.json")


class ImageArchive:
    """The single image in an open archive."""

    def __init__(self, tar: tarfile.TarFile) -> None:
        self._tar = tar
        (manifest,) = json.load(self._open("manifest.json"))
        self._layers: list[str] = manifest["Layers"]
        self._config: dict[str, Any] = json.load(self._open(manifest["Config"]))
        self.architecture: str = self._config["architecture"]
        self.labels: Mapping[str, str] = self._config["config"].get("Labels") or {}

    def sbom(self) -> bytes | None:
        """Return the bill of materials that the Containerfile stores in the image."""
        for name in reversed(self._layers):
            with tarfile.open(fileobj=self._open(name)) as layer:
                for member in layer:
                    if PurePosixPath(member.name) == _SBOM and (file := layer.extractfile(member)):
                        return file.read()
        return None

    def write(self, path: Path, *, tag: str, labels: Mapping[str, str]) -> None:
        """Write the same layers with this tag and further labels. `path` may be the open archive."""
        labelled = {**self._config["config"], "Labels": {**self.labels, **labels}}
        config = json.dumps({**self._config, "config": labelled}).encode()
        config_name = f"{hashlib.sha256(config).hexdigest()}.json"
        manifest = [{"Config": config_name, "RepoTags": [tag], "Layers": self._layers}]
        files = {name: self._open(name) for name in self._layers}
        files |= {config_name: io.BytesIO(config), "manifest.json": io.BytesIO(json.dumps(manifest).encode())}
        fresh = path.with_suffix(".new")
        with tarfile.open(fresh, "w") as tar:
            for name, file in files.items():
                entry = tarfile.TarInfo(name)
                entry.size = file.seek(0, io.SEEK_END)
                file.seek(0)
                tar.addfile(entry, file)
        fresh.rename(path)

    def _open(self, name: str) -> IO[bytes]:
        file = self._tar.extractfile(name)
        if file is None:
            raise KeyError(name)
        return file


@contextlib.contextmanager
def open_image(path: Path) -> Iterator[ImageArchive]:
    """Open a Docker archive, or raise `ReleaseFailed` if it is something else."""
    with contextlib.ExitStack() as stack:
        try:
            image = ImageArchive(stack.enter_context(tarfile.open(path)))
        except (tarfile.TarError, KeyError, TypeError, ValueError):
            raise ReleaseFailed(
                f"{path} is not a Docker archive of one image; write one with `docker save` or `podman save`"
            ) from None
        yield image
