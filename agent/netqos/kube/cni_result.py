"""Parse the file in which libcni caches the result of a plugin chain. No I/O; never raises, whatever the input.

containerd and CRI-O write it after the last plugin has succeeded, and before any of the pod's containers starts
(`cachedInfo` in libcni/api.go). It also holds the pod's annotations, so nothing of it may be logged.
"""

from __future__ import annotations

import ipaddress
from dataclasses import dataclass
from typing import Final, Literal

from pydantic import BaseModel, Field, ValidationError

from netqos.model.ids import PodUid

PRIMARY_INTERFACE: Final = "eth0"


@dataclass(frozen=True, slots=True, kw_only=True)
class CniResult:
    """The addresses of a pod's primary interface. `devices` are the names of the chain's devices on the node."""

    uid: PodUid
    addresses: tuple[str, ...]
    devices: tuple[str, ...]


class _Interface(BaseModel):
    name: str = ""
    mac: str = ""
    sandbox: str = ""

    @property
    def is_on_node(self) -> bool:
        """EKS lists a device that does not exist, to store a VLAN's number as its MAC address."""
        return not self.sandbox and not self.mac.isdigit()


class _Address(BaseModel):
    address: str
    interface: int | None = None


class _Result(BaseModel):
    interfaces: list[_Interface] = []
    ips: list[_Address] = []


class _Cache(BaseModel):
    kind: Literal["cniCacheV1"]
    interface: str = Field(alias="ifName")
    arguments: list[tuple[str, str]] = Field(alias="cniArgs")
    result: _Result


def parse_result(content: bytes) -> CniResult | None:
    """Return None unless the content is a whole result for a pod's primary interface."""
    try:
        cache = _Cache.model_validate_json(content)
    except ValidationError:
        return None
    uid = dict(cache.arguments).get("K8S_POD_UID")
    interfaces = cache.result.interfaces
    if not uid or cache.interface != PRIMARY_INTERFACE:
        return None
    secondary = {
        index
        for index, interface in enumerate(interfaces)
        if interface.sandbox and interface.name != PRIMARY_INTERFACE
    }
    texts = (_canonical(entry.address) for entry in cache.result.ips if entry.interface not in secondary)
    return CniResult(
        uid=PodUid(uid),
        addresses=tuple(dict.fromkeys(filter(None, texts))),
        devices=tuple(interface.name for interface in interfaces if interface.is_on_node),
    )


def _canonical(cidr: str) -> str:
    try:
        return str(ipaddress.ip_interface(cidr).ip)
    except ValueError:
        return ""
