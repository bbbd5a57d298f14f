"""Create temporary keys and certificates for loopback servers with openssl."""

from __future__ import annotations

import itertools
from dataclasses import dataclass
from pathlib import Path

from netqos.rig.processes import run_tool

NAME = "kubernetes.test"
"""A host name for the loopback address that only a test's own resolver knows (RFC 6761, section 6.2)."""

_numbers = itertools.count(1)


@dataclass(frozen=True, slots=True, kw_only=True)
class Certificate:
    """A self-signed certificate for 127.0.0.1, ::1, localhost and `NAME`, usable as its own CA."""

    certificate: Path
    key: Path


def make_certificate(folder: Path) -> Certificate:
    """Write a new key and a certificate valid for two days into `folder`."""
    stem = f"throwaway-{next(_numbers)}"
    made = Certificate(certificate=folder / f"{stem}.crt", key=folder / f"{stem}.key")
    run_tool(
        [
            *(
                "openssl",
                "req",
                "-x509",
                "-newkey",
                "ec",
                "-pkeyopt",
                "ec_paramgen_curve:prime256v1",
                "-nodes",
            ),
            *("-days", "2", "-subj", f"/CN={stem}", "-addext", "basicConstraints=critical,CA:true"),
            *("-addext", f"subjectAltName=IP:127.0.0.1,IP:::1,DNS:localhost,DNS:{NAME}"),
            *("-keyout", str(made.key), "-out", str(made.certificate)),
        ]
    )
    return made


def write_private_key(path: Path) -> None:
    """Write a new ES256 private key with mode 0600, in SEC 1 format, which includes the public key."""
    run_tool(["openssl", "ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", str(path)])
    path.chmod(0o600)
