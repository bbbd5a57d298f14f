"""The TLS context of the webhook listener, whose certificate and client CA change without a restart."""

from __future__ import annotations

import asyncio
import ctypes
import os
import ssl
from pathlib import Path

from cryptography import x509

from netqos.cluster.state.context import Context, KeyPair
from netqos.errors import Rejected
from netqos.telemetry.logs import get_logger

POLL_S = 2.0
"""How often certificate files are read."""

_MFD_CLOEXEC = 1

_LOG = get_logger("netqos.cluster.tls")


def read_file(path: Path, flag: str) -> bytes:
    """Read a file that a flag names, or raise `Rejected`."""
    try:
        return path.read_bytes()
    except OSError as problem:
        raise Rejected(
            f"cannot be read: {problem.strerror}", subject=str(path), hint=f"check {flag}"
        ) from None


def parse_certificates(pem: bytes, subject: str) -> list[x509.Certificate]:
    """Parse a PEM bundle of at least one certificate, or raise `Rejected`."""
    try:
        return x509.load_pem_x509_certificates(pem)
    except ValueError:
        raise Rejected(
            "holds no valid certificate", subject=subject, hint="provide it in PEM format"
        ) from None


class Serving:
    """The current key pair. Each handshake switches to the newest context; open connections keep theirs."""

    def __init__(self, context: Context) -> None:
        """Raise `Rejected` if `--client-ca` is unusable."""
        self._context = context
        self._client_ca = self._read_client_ca()
        self.ssl_context = self._current = self._new_context(None)
        self.ssl_context.sni_callback = self._switch

    def load(self, pair: KeyPair, *, source: str) -> None:
        """Serve a key pair. Raise `Rejected`, and keep the previous pair, if it is unusable."""
        if pair == self._context.key_pair:
            return
        leaf = parse_certificates(pair.certificate_pem, f"{source}: tls.crt")[0]
        try:
            self._current = self._new_context(pair)
        except ssl.SSLError as problem:
            message = f"tls.key is not the unencrypted PEM key of tls.crt: {problem.reason or problem}"
            raise Rejected(message, subject=source, hint="provide a matching pair") from None
        self._context.key_pair = pair
        self._context.metrics.certificate_expiry.labels("leaf").set(leaf.not_valid_after_utc.timestamp())
        _LOG.info("certificate-loaded", source=source, expires=leaf.not_valid_after_utc.isoformat())

    async def follow_client_ca(self) -> None:
        """Reload `--client-ca` when the file changes. An unusable file raises, and the previous CA stays."""
        while self._context.options.client_ca is not None:
            await asyncio.sleep(POLL_S)
            if (client_ca := self._read_client_ca()) != self._client_ca:
                self._client_ca = client_ca
                self._current = self._new_context(self._context.key_pair)
                _LOG.info("client-ca-loaded")

    def _switch(self, connection: ssl.SSLSocket | ssl.SSLObject, _name: str | None, _context: object) -> None:
        connection.context = self._current

    def _read_client_ca(self) -> str:
        path = self._context.options.client_ca
        if path is None:
            return ""
        pem = read_file(path, "--client-ca")
        parse_certificates(pem, str(path))
        return pem.decode("ascii", "ignore")

    def _new_context(self, pair: KeyPair | None) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        # A resumed session would skip the check against a changed client CA.
        context.options |= ssl.OP_NO_TICKET
        context.num_tickets = 0
        if self._client_ca:
            context.verify_mode = ssl.CERT_REQUIRED
            context.load_verify_locations(cadata=self._client_ca)
        if pair is not None:
            # The ssl module loads keys only from files. A memfd keeps the key off the disk, which may be read-only.
            with os.fdopen(_memory_file(), "wb", buffering=0) as file:
                file.write(pair.certificate_pem + b"\n" + pair.key_pem)
                context.load_cert_chain(f"/proc/self/fd/{file.fileno()}", password=b"")
        return context


def _memory_file() -> int:
    """Call memfd_create in libc. A Python that was built for an old libc, such as conda-forge's, lacks it in `os`."""
    descriptor: int = ctypes.CDLL(None, use_errno=True).memfd_create(b"key-pair", _MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return descriptor
