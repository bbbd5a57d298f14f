"""Name the repositories of the image and the chart, and push to them."""

from __future__ import annotations

import argparse
import re
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from testbed.conda.programs import program
from tools.release.commands import run
from tools.version import VERSION

NAME = "netqos"

_ADDRESS = re.compile(r"([A-Za-z0-9][A-Za-z0-9.-]*)(:[0-9]+)?(/[a-z0-9]+([._-]+[a-z0-9]+)*)*")


def parse_address(text: str) -> str:
    """Parse `HOST[:PORT][/PATH]`. A bare word is rejected, because container runtimes read it as a Docker Hub user."""
    address = text.removeprefix("oci://").rstrip("/")
    match = _ADDRESS.fullmatch(address)
    if match is None or not ("." in match[1] or match[2] or match[1] == "localhost"):
        raise argparse.ArgumentTypeError(
            f"{text!r} is not HOST[:PORT][/PATH], such as registry.example.com/team"
        )
    return address


def parse_chart_repository(text: str) -> str:
    """Parse an address. Like `helm push`, append the chart's name, unless the path ends in a name for it."""
    address = parse_address(text)
    return address if re.search(rf"/{NAME}[^/]*$", address) else f"{address}/{NAME}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Destination:
    """Two repositories, each as `HOST[:PORT]/PATH`."""

    image: str
    chart: str
    is_plain_http: bool

    @property
    def chart_name(self) -> str:
        """The name that the chart needs, because Helm pushes it to a repository of that name."""
        return self.chart.rpartition("/")[2]

    @property
    def helm_flags(self) -> list[str]:
        return ["--plain-http"] if self.is_plain_http else []

    def push_images(self, archives: Mapping[str, Path]) -> str:
        """Push the archive of each architecture under one tag, and return the digest of the image or of their list."""
        target = f"docker://{self.image}:{VERSION}"
        verify = f"tls-verify={not self.is_plain_http}"
        with tempfile.TemporaryDirectory() as scratch:
            digest = Path(scratch, "digest")
            flags = ("--quiet", f"--digestfile={digest}")
            pushed = {
                f"{target}-{name}" if len(archives) > 1 else target: path for name, path in archives.items()
            }
            for address, archive in pushed.items():
                run("skopeo", "copy", *flags, f"--dest-{verify}", f"docker-archive:{archive}", address)
            if len(pushed) > 1:
                buildah = (
                    "buildah",
                    f"--root={scratch}/root",
                    f"--runroot={scratch}/run",
                    "--storage-driver=vfs",
                )
                run(*buildah, "manifest", "create", f"--{verify}", NAME, *pushed)
                run(*buildah, "manifest", "push", *flags, f"--{verify}", NAME, target)
            return digest.read_text(encoding="ascii").strip()

    def push_chart(self, package: Path) -> None:
        run(program("helm4"), "push", package, f"oci://{self.chart.rpartition('/')[0]}", *self.helm_flags)
