"""Certificates that another system issues into `--tls-dir`: tls.crt, tls.key and, optionally, ca.crt."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from typing import Any

from netqos.cluster.api.informer import Informer
from netqos.cluster.api.store import Trigger
from netqos.cluster.model.resources import Resource
from netqos.cluster.state.context import Context, KeyPair
from netqos.cluster.tls.bundle import Bundles
from netqos.cluster.tls.certificates import to_pem
from netqos.cluster.tls.serving import POLL_S, Serving, parse_certificates, read_file
from netqos.errors import Rejected
from netqos.telemetry.logs import get_logger

_LOG = get_logger("netqos.cluster.tls")

_OVERLAP_S = 600.0
"""How long a replaced ca.crt stays in the caBundle. The kubelet updates each replica's files at its own time."""


class DirectoryCertificates:
    """The source of certificates with `--tls-dir`. Without ca.crt, the caBundle is left to their issuer."""

    def __init__(self, folder: Path, context: Context, serving: Serving, bundles: Bundles) -> None:
        """Load the files, or raise `Rejected`."""
        self.informers: dict[Resource, Informer[Any]] = {}
        self._folder = folder
        self._context = context
        self._serving = serving
        self._bundles = bundles
        self._authorities = b""
        self._read_s: dict[bytes, float] = {}
        self._load()

    def missing(self) -> str:
        """Return why the API server cannot call this replica yet, or an empty string."""
        is_trusted = not self._authorities or self._bundles.contain(self._authorities)
        return "" if is_trusted else "the caBundle is not published yet"

    async def follow(self) -> None:
        """Reload the files when they change. While they are unusable, the previous ones stay in use."""
        error = ""
        while True:
            await asyncio.sleep(POLL_S)
            try:
                self._load()
                error = ""
            except Rejected as problem:
                if str(problem) != error:
                    _LOG.warning("certificate-rejected", error=str(problem))
                error = str(problem)

    async def lead(self) -> None:
        """Publish ca.crt."""
        with Trigger(*self._bundles.stores) as trigger:
            while True:
                if self._authorities:
                    await self._bundles.publish(b"".join(self._read_s))
                await trigger.wait(max_s=POLL_S, min_s=0.5)

    def _load(self) -> None:
        certificate, key = (read_file(self._folder / name, "--tls-dir") for name in ("tls.crt", "tls.key"))
        path = self._folder / "ca.crt"
        pem = read_file(path, "--tls-dir") if path.exists() else b""
        authorities = parse_certificates(pem, str(path)) if pem.strip() else []
        self._serving.load(KeyPair(certificate_pem=certificate, key_pem=key), source=str(self._folder))
        self._authorities = to_pem(authorities)
        now_s = time.monotonic()
        recent = {known: read_s for known, read_s in self._read_s.items() if now_s - read_s < _OVERLAP_S}
        self._read_s = {**recent, self._authorities: now_s}
        if authorities:
            expires = max(authority.not_valid_after_utc for authority in authorities)
            self._context.metrics.certificate_expiry.labels("ca").set(expires.timestamp())
