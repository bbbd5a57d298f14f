"""The ways in which loading, pinning and attaching fail. Programs that are attached keep running after each."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from netqos.errors import Retryable, Unsupported
from netqos.linux.ebpf.errors import KernelError, MapFull, MissingCapabilities, NoLibbpf, VerifierRefused

__all__ = [
    "DeviceGone",
    "ForeignPin",
    "HookUnavailable",
    "KernelError",
    "MapFull",
    "MissingCapabilities",
    "NoBpffs",
    "NoLibbpf",
    "OtherLayout",
    "PinsUnreachable",
    "VerifierRefused",
]

MOUNT_BPFFS: Final = (
    "run `mount -t bpf bpf /sys/fs/bpf` on the host unless it is mounted by now, and then delete the agent's pod or "
    "restart netqosd; a running container does not see a later mount"
)


class NoBpffs(Unsupported):
    """The pin path is not on a writable BPF file system."""


class HookUnavailable(Unsupported):
    """A device's hook cannot take a program."""


class ForeignPin(Unsupported):
    """Another program's object is at a path that netqos needs. It is never replaced."""

    def __init__(self, path: Path, foreign_object: str) -> None:
        super().__init__(
            f"found {foreign_object}, which netqos did not create",
            subject=str(path),
            hint="remove it, or set backendOptions.ebpf.pinPath to another folder",
        )
        self.path = path


class PinsUnreachable(Unsupported):
    """The programs of an earlier process are attached, and this process cannot see or use their pins."""

    def __init__(self, reason: str, *, hint: str = "") -> None:
        super().__init__(
            f"netqos's programs are still attached and enforce their last limits, but {reason}",
            hint=hint
            or "restore the ebpf backend's capabilities and mount, and netqosd takes the programs over or removes "
            "them. Helm: set `ebpf: true` in your values file, and apply it with helm upgrade; "
            "kustomize: remove the component no-ebpf or no-bpf; systemd: use the current unit. See docs/ebpf.md",
        )


class OtherLayout(Unsupported):
    """Another release pinned maps whose layout this one cannot use."""

    def __init__(self, root: Path, versions: tuple[int, ...], current: int) -> None:
        super().__init__(
            f"the pinned maps have layout {', '.join(map(str, versions))}; this release uses layout {current}",
            subject=str(root),
            hint="run netqosctl cleanup to remove them",
        )
        self.versions = versions


class DeviceGone(Retryable):
    """The device or its namespace no longer exists."""
