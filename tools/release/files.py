"""Write the release's files, other than the chart: the image archive, its SBOM, the wheel and the checksums."""

from __future__ import annotations

import hashlib
import subprocess
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from testbed.environment import ROOT
from tools.image import NAME
from tools.release.archive import REVISION_LABEL, VERSION_LABEL, open_image
from tools.release.commands import ReleaseFailed, run, say
from tools.version import VERSION


@dataclass(frozen=True, slots=True, kw_only=True)
class Image:
    """The written image. `sbom` is None for an image that was not built from the Containerfile."""

    archive: Path
    sbom: Path | None
    architecture: str


def revision_label() -> dict[str, str]:
    """Return the label that names the checkout's commit, or none outside a git checkout."""
    command = ["git", "describe", "--always", "--dirty", "--abbrev=40", "--exclude=*"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    return {} if done.returncode else {REVISION_LABEL: done.stdout.strip()}


def write_images(sources: Sequence[Path], output: Path, labels: Mapping[str, str]) -> list[Image]:
    """Write one image for each architecture. With several, each file's name includes its architecture."""
    by_architecture: dict[str, Path] = {}
    for source in sources:
        with open_image(source) as image:
            if other := by_architecture.get(image.architecture):
                raise ReleaseFailed(
                    f"{other} and {source} are both for {image.architecture}; give one of them"
                )
            by_architecture[image.architecture] = source
    return [
        write_image(source, output, labels, suffix=f"-{architecture}" if len(sources) > 1 else "")
        for architecture, source in by_architecture.items()
    ]


def write_image(source: Path, output: Path, labels: Mapping[str, str], *, suffix: str = "") -> Image:
    """Copy an image archive with the tag that the manifests name, and extract its SBOM."""
    stem = f"netqos-{VERSION}{suffix}"
    archive = output / f"{stem}-image.tar"
    sbom = output / f"{stem}-sbom.cdx.json"
    with open_image(source) as image:
        if (version := image.labels.get(VERSION_LABEL, VERSION)) != VERSION:
            raise ReleaseFailed(
                f"{source} is version {version}, but this checkout is {VERSION}; build it again"
            )
        content = image.sbom()
        image.write(archive, tag=NAME, labels={VERSION_LABEL: VERSION, **labels})
    if content is None:
        say(f"{source} contains no SBOM, so none is written")
        sbom.unlink(missing_ok=True)
    else:
        sbom.write_bytes(content)
    return Image(archive=archive, sbom=None if content is None else sbom, architecture=image.architecture)


def write_wheel(output: Path) -> Path:
    run(sys.executable, "-m", "hatchling", "build", "--target=wheel", f"--directory={output}")
    return output / f"netqos-{VERSION}-py3-none-any.whl"


def write_checksums(output: Path, files: Iterable[Path]) -> Path:
    """Write a list for `sha256sum --check`."""
    lines = []
    for path in files:
        with path.open("rb") as file:
            lines.append(f"{hashlib.file_digest(file, 'sha256').hexdigest()}  {path.name}\n")
    (output / "SHA256SUMS").write_text("".join(lines), encoding="utf-8")
    return output / "SHA256SUMS"
