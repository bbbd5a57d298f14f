"""Watch and set the caBundle of both webhook configurations."""

from __future__ import annotations

import base64
import binascii
from dataclasses import dataclass

from netqos.cluster.api.client import ApiError, Client
from netqos.cluster.api.informer import Informer
from netqos.cluster.model.documents import Json, mapping, sequence, text
from netqos.cluster.model.keys import NAME
from netqos.cluster.model.resources import MUTATING_WEBHOOKS, VALIDATING_WEBHOOKS
from netqos.telemetry.logs import get_logger

_LOG = get_logger("netqos.cluster.tls")


def decode_base64(value: str) -> bytes:
    """Decode a Kubernetes bytes field; an invalid one counts as empty."""
    try:
        return base64.b64decode(value)
    except (binascii.Error, ValueError):
        return b""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Configuration:
    """Each webhook's caBundle. `is_injected`: cert-manager's injector maintains them."""

    version: str
    bundles: tuple[bytes, ...]
    is_injected: bool


def _parse(document: Json) -> _Configuration:
    annotations = mapping(document, "metadata", "annotations")
    return _Configuration(
        version=text(document, "metadata", "resourceVersion"),
        bundles=tuple(
            decode_base64(text(webhook, "clientConfig", "caBundle"))
            for webhook in sequence(document, "webhooks")
        ),
        is_injected=any(key.startswith("cert-manager.io/inject-ca-from") for key in annotations),
    )


class Bundles:
    """The webhook configurations. One that does not exist needs no bundle."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.informers = {
            resource: Informer(client, resource, _parse, selectors={"fieldSelector": f"metadata.name={NAME}"})
            for resource in (MUTATING_WEBHOOKS, VALIDATING_WEBHOOKS)
        }
        self.stores = [informer.store for informer in self.informers.values()]

    def contain(self, pem: bytes) -> bool:
        """Return whether every webhook is known to trust these certificates."""
        return all(store.is_fresh for store in self.stores) and all(
            pem in bundle or configuration.is_injected
            for store in self.stores
            for configuration in store.values()
            for bundle in configuration.bundles
        )

    async def publish(self, pem: bytes) -> None:
        """Set every caBundle that differs. After a conflict, the watch delivers the newer object."""
        encoded = base64.b64encode(pem).decode()
        for resource, informer in self.informers.items():
            configuration = informer.store.get(NAME)
            if (
                configuration is None
                or configuration.is_injected
                or all(bundle == pem for bundle in configuration.bundles)
            ):
                continue
            operations: list[Json] = [
                {"op": "replace", "path": "/metadata/resourceVersion", "value": configuration.version}
            ]
            operations += [
                {"op": "add", "path": f"/webhooks/{index}/clientConfig/caBundle", "value": encoded}
                for index in range(len(configuration.bundles))
            ]
            try:
                await self._client.json_patch(resource.path(NAME), operations)
            except ApiError as problem:
                if problem.code not in {404, 409}:
                    raise
            else:
                _LOG.info("ca-bundle-published", kind=resource.kind)
