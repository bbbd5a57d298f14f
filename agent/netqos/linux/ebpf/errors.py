"""The ways in which loading a BPF object and using its maps fail."""

from __future__ import annotations

import os

from netqos.errors import Rejected, Retryable, Unsupported


class NoLibbpf(Unsupported):
    """libbpf is not installed."""


class MissingCapabilities(Unsupported):
    """The process may not use bpf(2). `missing` is empty if it has the capabilities and is still refused."""

    def __init__(self, missing: tuple[str, ...]) -> None:
        if missing:
            message = f"cannot use BPF programs without {', '.join(missing)}"
            hint = "grant CAP_NET_ADMIN, CAP_BPF and CAP_PERFMON (the chart values bpf: true and ebpf: true)"
        else:
            message = "the kernel denies bpf(2) although the process has the capabilities"
            hint = (
                "run outside a user namespace; allow bpf in the seccomp profile, which the default of CRI-O up to 1.30 "
                "does not (Helm: seccompProfile: {type: Unconfined}); and before Linux 5.11 raise RLIMIT_MEMLOCK "
                "(Helm: memlock: true; systemd: LimitMEMLOCK=infinity)"
            )
        super().__init__(message, hint=hint)
        self.missing = missing


class VerifierRefused(Unsupported):
    """The kernel rejected the programs. `log` is the end of the verifier's output, and may be empty."""

    def __init__(self, code: int, log: str) -> None:
        reasons = [line for line in log.splitlines() if line and not line.startswith("processed ")]
        super().__init__(
            f"the kernel rejected the BPF programs: {reasons[-1] if reasons else os.strerror(code)}",
            hint="use Linux 5.10 or later with BTF (/sys/kernel/btf/vmlinux), or the tc backend",
        )
        self.log = log


class MapFull(Rejected):
    """A map has no room for another entry."""

    def __init__(self, map_name: str, capacity: int) -> None:
        super().__init__(
            f"all {capacity} entries are in use",
            subject=f"BPF map {map_name}",
            hint="run fewer pods or rules on this node",
        )
        self.map_name = map_name


class KernelError(Retryable):
    """A system call failed for another reason."""

    def __init__(self, attempt: str, code: int | None, detail: str = "") -> None:
        super().__init__(f"cannot {attempt}: {detail or os.strerror(code or 0)}")
        self.errno = code or 0
