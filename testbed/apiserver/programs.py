"""The two programs that make up an API server."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from testbed.conda.programs import program


@dataclass(frozen=True, slots=True)
class Programs:
    """Paths of kube-apiserver and etcd."""

    apiserver: Path
    etcd: Path


def find_programs() -> Programs:
    """Return both programs, installing them on first use. Raise `Unavailable` if that fails."""
    return Programs(program("kube-apiserver"), program("etcd"))
