"""The test pods' image: busybox, and iperf3 with its libraries, as an archive for `ctr images import`."""

from __future__ import annotations

import hashlib
import io
import json
import platform
import re
import shutil
import subprocess
import tarfile
from collections.abc import Iterator, Mapping
from pathlib import Path

NAME = "test.local/pod:1"
PAUSE = "test.local/pause:1"

_FOLDERS = ("bin", "etc", "tmp", "proc", "sys", "dev")
_APPLETS = ("sh", "sleep", "cat", "echo", "dd", "yes", "true", "ls", "nc", "wget", "ip", "ping", "id", "env")
_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}


def write_image(path: Path, files: Mapping[str, bytes] | None = None) -> None:
    """Write the archive with further `files`, tagged as both the pod image and the pause image."""
    layer = _tar({**dict(_programs()), **{f"bin/{name}": "busybox" for name in _APPLETS}, **(files or {})})
    config = {
        "architecture": _ARCHITECTURES.get(platform.machine(), platform.machine()),
        "os": "linux",
        "config": {"Env": ["PATH=/bin"], "Cmd": ["/bin/sleep", "1000000000"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [NAME, PAUSE], "Layers": ["layer.tar"]}]
    parts = {"config.json": json.dumps(config).encode(), "layer.tar": layer}
    path.write_bytes(_tar({**parts, "manifest.json": json.dumps(manifest).encode()}, folders=()))


def _programs() -> Iterator[tuple[str, bytes]]:
    search = "/usr/bin:/bin:/usr/sbin:/sbin"
    for name in ("busybox", "iperf3"):
        program_path = shutil.which(name, path=search)
        assert program_path is not None, f"{name} is not installed"
        yield f"bin/{name}", Path(program_path).read_bytes()
        for library in _libraries(program_path):
            yield library.lstrip("/"), Path(library).read_bytes()


def _libraries(program: str) -> list[str]:
    """Return a program's loader and shared libraries. ldd fails for a static program, which has none."""
    output = subprocess.run(["ldd", program], capture_output=True, text=True, check=False).stdout
    return sorted(set(re.findall(r"(/\S+) \(0x", output)))


def _tar(files: Mapping[str, bytes | str], *, folders: tuple[str, ...] = _FOLDERS) -> bytes:
    """Build a tar archive. A `str` value is the target of a symbolic link."""
    parents = {str(parent) for name in files for parent in Path(name).parents} - {"."}
    raw = io.BytesIO()
    with tarfile.open(fileobj=raw, mode="w") as archive:
        for folder in sorted({*folders, *parents}):
            entry = tarfile.TarInfo(folder)
            entry.type = tarfile.DIRTYPE
            entry.mode = 0o755
            archive.addfile(entry)
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.mode = 0o755
            if isinstance(content, str):
                entry.type = tarfile.SYMTYPE
                entry.linkname = content
                archive.addfile(entry)
            else:
                entry.size = len(content)
                archive.addfile(entry, io.BytesIO(content))
    return raw.getvalue()
