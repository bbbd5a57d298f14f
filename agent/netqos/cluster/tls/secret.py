"""The controller's own certificates, kept in a Secret. Every replica serves them; the leader rotates them."""

from __future__ import annotations

import base64
import time
from dataclasses import dataclass

from netqos.cluster.api.client import ApiError
from netqos.cluster.api.informer import Informer
from netqos.cluster.api.store import Trigger
from netqos.cluster.model.documents import Json, mapping, text
from netqos.cluster.model.keys import GROUP, MANAGED_BY, NAME, TLS_SECRET
from netqos.cluster.model.resources import SECRETS
from netqos.cluster.state.context import Context, KeyPair
from netqos.cluster.tls import certificates
from netqos.cluster.tls.bundle import Bundles, decode_base64
from netqos.cluster.tls.certificates import Material
from netqos.cluster.tls.serving import Serving
from netqos.model.texts import format_value

ROTATE_ANNOTATION = f"{GROUP}/rotate"
"""Set to `leaf` or `ca` on the Secret to rotate at once. The leader removes it."""

_STEPS = {
    "ca-added": "added a new CA, which signs the serving certificate next; give the cluster autoscaler the new "
    "ca.crt and restart it, if it uses the expander",
    "leaf-switched": "replaced the serving certificate by one of the new CA",
    "leaf-renewed": "renewed the serving certificate",
    "ca-dropped": "removed the previous CA, which completes the rotation",
}
_FOREIGN = (
    f"it lacks the label {MANAGED_BY}={NAME}, so it is neither served nor changed; delete it, or mount it and "
    "pass --tls-dir"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class _Secret:
    """The Secret. `material` is None if its content is unusable, or if the controller did not create it."""

    uid: str
    version: str
    is_managed: bool
    rotate: str
    material: Material | None


def _parse(document: Json) -> _Secret:
    data = mapping(document, "data")
    is_managed = text(document, "metadata", "labels", MANAGED_BY) == NAME
    entries = {key: decode_base64(text(data, key)) for key in data}
    return _Secret(
        uid=text(document, "metadata", "uid"),
        version=text(document, "metadata", "resourceVersion"),
        is_managed=is_managed,
        rotate=text(document, "metadata", "annotations", ROTATE_ANNOTATION),
        material=certificates.decode_material(entries) if is_managed else None,
    )


class SecretCertificates:
    """The source of certificates without `--tls-dir`."""

    def __init__(self, context: Context, serving: Serving, bundles: Bundles) -> None:
        self._context = context
        self._serving = serving
        self._bundles = bundles
        self._namespace = context.options.namespace
        self._names = certificates.host_names(self._namespace, context.options.webhook_url)
        self._material: Material | None = None
        self._write_error = ""
        selectors = {"fieldSelector": f"metadata.name={TLS_SECRET}"}
        informer = Informer(context.home, SECRETS, _parse, namespace=self._namespace, selectors=selectors)
        self._store = informer.store
        self.informers = {SECRETS: informer}

    def missing(self) -> str:
        """Return why the API server cannot call this replica yet, or an empty string."""
        issuer = None if self._material is None else self._material.issuer
        if issuer is None:
            why = self._store.error or self._write_error or "not read yet"
            return f"no certificate in the Secret {self._namespace}/{TLS_SECRET}: {why}"
        return (
            ""
            if self._bundles.contain(certificates.to_pem([issuer]))
            else "the caBundle is not published yet"
        )

    async def follow(self) -> None:
        """Serve the Secret's certificate, and create the Secret if it is missing or unusable. The first writer wins."""
        with Trigger(self._store) as trigger:
            while True:
                secret = self._store.get(TLS_SECRET, self._namespace)
                if secret is not None and secret.material is not None:
                    self._serve(secret.material)
                elif secret is not None and not secret.is_managed:
                    self._write_error = _FOREIGN
                    ref = SECRETS.ref(TLS_SECRET, namespace=self._namespace, uid=secret.uid)
                    self._context.events.emit(ref, "ForeignSecret", _FOREIGN, is_warning=True)
                elif self._store.is_fresh:
                    # While the previous certificate is still served, its replacement is an ordinary rotation.
                    known = self._material
                    now_s = time.time()
                    await self._write(
                        secret,
                        certificates.create_material(self._names, now_s)
                        if known is None
                        else certificates.add_authority(known, now_s),
                    )
                await trigger.wait(max_s=0.5 if self._material is None else 60, min_s=0.1)

    async def lead(self) -> None:
        """Publish the bundle and take each rotation step when it is due."""
        version = ""
        unpublished_s = time.monotonic()
        with Trigger(self._store, *self._bundles.stores) as trigger:
            while True:
                secret = self._store.get(TLS_SECRET, self._namespace)
                if secret is not None and secret.material is not None and self._store.is_fresh:
                    bundle = certificates.to_pem(secret.material.authorities)
                    if secret.version != version or not self._bundles.contain(bundle):
                        version = secret.version
                        unpublished_s = time.monotonic()
                    await self._bundles.publish(bundle)
                    await self._rotate(secret, secret.material, time.monotonic() - unpublished_s)
                await trigger.wait(max_s=1, min_s=0.2)

    def _serve(self, material: Material) -> None:
        entries = material.encode()
        pair = KeyPair(certificate_pem=entries["tls.crt"], key_pem=entries["tls.key"])
        self._serving.load(pair, source=f"Secret {self._namespace}/{TLS_SECRET}")
        self._material = material
        expires = material.authorities[0].not_valid_after_utc
        self._context.metrics.certificate_expiry.labels("ca").set(expires.timestamp())

    async def _rotate(self, secret: _Secret, material: Material, published_s: float) -> None:
        ref = SECRETS.ref(TLS_SECRET, namespace=self._namespace, uid=secret.uid)
        now_s = time.time()
        settle_s = self._context.options.lease_duration_s
        step = certificates.next_step(
            material, self._names, now_s=now_s, published_s=published_s, settle_s=settle_s
        )
        if secret.rotate == "ca":
            step = "ca-added", certificates.add_authority(material, now_s)
        elif secret.rotate == "leaf":
            # During a CA rotation the leaf is about to be replaced, and the new CA may not be trusted yet.
            if material.issuer == material.authorities[0]:
                step = "leaf-renewed", certificates.renew_leaf(material, self._names, now_s)
        elif secret.rotate:
            message = f"{ROTATE_ANNOTATION} is {format_value(secret.rotate)}; allowed: leaf or ca"
            self._context.events.emit(ref, "InvalidRotation", message, is_warning=True)
        if step is not None and await self._write(secret, step[1]):
            message = f"{_STEPS[step[0]]}; the certificate's serial number is {step[1].leaf.serial_number:x}"
            self._context.events.emit(ref, "CertificateRotated", message)

    async def _write(self, secret: _Secret | None, material: Material) -> bool:
        """Create or update the Secret. Return False if another writer came first."""
        data = {key: base64.b64encode(value).decode() for key, value in material.encode().items()}
        client = self._context.home
        try:
            if secret is None:
                metadata: Json = {
                    "name": TLS_SECRET,
                    "labels": {"app.kubernetes.io/name": NAME, MANAGED_BY: NAME},
                }
                body = {"metadata": metadata, "type": "kubernetes.io/tls", "data": data}
                await client.create(SECRETS.path(namespace=self._namespace), body)
            else:
                metadata = {"resourceVersion": secret.version, "annotations": {ROTATE_ANNOTATION: None}}
                await client.patch(
                    SECRETS.path(TLS_SECRET, self._namespace), {"metadata": metadata, "data": data}
                )
        except ApiError as problem:
            if problem.code == 409:
                return False
            self._write_error = str(problem)
            raise
        return True
