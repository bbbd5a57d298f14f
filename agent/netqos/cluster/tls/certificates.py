"""Create the controller's CA and serving certificate, and decide each step of their rotation.

A new CA takes three steps, so that the API server trusts whichever certificate a replica serves: add the CA to the
bundle, switch the leaf, and drop the old CA.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime, timedelta
from urllib.parse import urlsplit

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from netqos.cluster.model.keys import NAME

CA_LIFETIME = timedelta(days=3650)
CA_RENEWAL = timedelta(days=365)
LEAF_LIFETIME = timedelta(days=90)
LEAF_RENEWAL = timedelta(days=30)
"""A certificate is renewed when it has this much time left."""

_BACKDATING = timedelta(days=1)
"""Covers an issuer whose clock is ahead of the API server's, even by a time zone."""

Key = ec.EllipticCurvePrivateKey


@dataclass(frozen=True, slots=True, kw_only=True)
class Material:
    """The content of the Secret. `authorities` begins with the newest CA, to which `ca_key` belongs."""

    authorities: tuple[x509.Certificate, ...]
    ca_key: Key
    leaf: x509.Certificate
    leaf_key: Key

    @property
    def issuer(self) -> x509.Certificate | None:
        """The CA in the bundle that signed the leaf."""
        return next(
            (authority for authority in self.authorities if _is_issued_by(self.leaf, authority)), None
        )

    def encode(self) -> dict[str, bytes]:
        """Return the Secret's entries."""
        return {
            "ca.crt": to_pem(self.authorities),
            "ca.key": _key_pem(self.ca_key),
            "tls.crt": to_pem([self.leaf]),
            "tls.key": _key_pem(self.leaf_key),
        }


def decode_material(entries: Mapping[str, bytes]) -> Material | None:
    """Parse the Secret's entries. Return None unless they are complete and belong together."""
    try:
        authorities = tuple(x509.load_pem_x509_certificates(entries["ca.crt"]))
        leaf = x509.load_pem_x509_certificate(entries["tls.crt"])
        ca_key, leaf_key = (
            serialization.load_pem_private_key(entries[entry_name], None)
            for entry_name in ("ca.key", "tls.key")
        )
    except (KeyError, ValueError, TypeError, UnsupportedAlgorithm):
        return None
    if not isinstance(ca_key, Key) or not isinstance(leaf_key, Key):
        return None
    material = Material(authorities=authorities, ca_key=ca_key, leaf=leaf, leaf_key=leaf_key)
    has_keys = (
        authorities[0].public_key() == ca_key.public_key() and leaf.public_key() == leaf_key.public_key()
    )
    return material if has_keys and material.issuer is not None else None


def to_pem(certificates: Sequence[x509.Certificate]) -> bytes:
    """Encode certificates as one PEM bundle."""
    return b"".join(certificate.public_bytes(serialization.Encoding.PEM) for certificate in certificates)


def host_names(namespace: str, webhook_url: str) -> tuple[str, ...]:
    """Return the names and addresses under which clients reach the controller."""
    service = (
        NAME,
        f"{NAME}.{namespace}",
        f"{NAME}.{namespace}.svc",
        f"{NAME}.{namespace}.svc.cluster.local",
    )
    host = urlsplit(webhook_url).hostname
    return (*service, host) if host and host not in service else service


def create_material(names: Sequence[str], now_s: float) -> Material:
    """Create a CA and a leaf."""
    authority, ca_key = _create_authority(now_s)
    leaf, leaf_key = _issue(authority, ca_key, names, now_s)
    return Material(authorities=(authority,), ca_key=ca_key, leaf=leaf, leaf_key=leaf_key)


def add_authority(material: Material, now_s: float) -> Material:
    """Begin a CA rotation. The leaf stays, and with it the CA that signed it."""
    authority, ca_key = _create_authority(now_s)
    return replace(material, authorities=(authority, *material.authorities), ca_key=ca_key)


def renew_leaf(material: Material, names: Sequence[str], now_s: float) -> Material:
    """Issue a leaf from the newest CA."""
    leaf, leaf_key = _issue(material.authorities[0], material.ca_key, names, now_s)
    return replace(material, leaf=leaf, leaf_key=leaf_key)


def next_step(
    material: Material, names: Sequence[str], *, now_s: float, published_s: float, settle_s: float
) -> tuple[str, Material] | None:
    """Return the name and the result of the rotation step that is due, if any.

    `published_s` is how long the webhook configurations have held this material's bundle. API servers get `settle_s`
    to load a new bundle, and replicas four times that to load a new leaf.
    """
    now = datetime.fromtimestamp(now_s, UTC)
    newest = material.authorities[0]
    if newest.not_valid_after_utc - now < CA_RENEWAL:
        return "ca-added", add_authority(material, now_s)
    if material.issuer != newest:
        return ("leaf-switched", renew_leaf(material, names, now_s)) if published_s >= settle_s else None
    leaf = material.leaf
    if (
        leaf.not_valid_after_utc - now < LEAF_RENEWAL
        or now < leaf.not_valid_before_utc
        or not _covers(leaf, names)
    ):
        return "leaf-renewed", renew_leaf(material, names, now_s)
    if len(material.authorities) > 1 and published_s >= 4 * settle_s:
        return "ca-dropped", replace(material, authorities=(newest,))
    return None


def _covers(leaf: x509.Certificate, names: Sequence[str]) -> bool:
    try:
        listed = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return False
    return set(map(_general_name, names)) <= set(listed)


def _general_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name.encode("idna").decode())


def _is_issued_by(leaf: x509.Certificate, authority: x509.Certificate) -> bool:
    try:
        leaf.verify_directly_issued_by(authority)
    except (ValueError, TypeError, InvalidSignature):
        return False
    return True


def _key_pem(key: Key) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def _name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _builder(subject: x509.Name, key: Key, now_s: float, *, is_ca: bool) -> x509.CertificateBuilder:
    now = datetime.fromtimestamp(now_s, UTC)
    usage = x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=is_ca,
        crl_sign=is_ca,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _BACKDATING)
        .not_valid_after(now + (CA_LIFETIME if is_ca else LEAF_LIFETIME))
        .add_extension(x509.BasicConstraints(ca=is_ca, path_length=0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _create_authority(now_s: float) -> tuple[x509.Certificate, Key]:
    key = ec.generate_private_key(ec.SECP256R1())
    # Some TLS libraries try only the first CA with the issuer's name, so each CA has its own.
    name = _name(f"{NAME}-ca-{x509.random_serial_number() % 16**8:08x}")
    return _builder(name, key, now_s, is_ca=True).issuer_name(name).sign(key, hashes.SHA256()), key


def _issue(
    authority: x509.Certificate, ca_key: Key, names: Sequence[str], now_s: float
) -> tuple[x509.Certificate, Key]:
    key = ec.generate_private_key(ec.SECP256R1())
    builder = (
        _builder(_name(NAME), key, now_s, is_ca=False)
        .issuer_name(authority.subject)
        .add_extension(x509.SubjectAlternativeName([_general_name(name) for name in names]), critical=False)
        .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(ca_key.public_key()), critical=False
        )
    )
    return builder.sign(ca_key, hashes.SHA256()), key
