"""Read every managed object back from the kernel."""

from __future__ import annotations

import contextlib
from collections.abc import Hashable, Iterator, Mapping
from pathlib import Path
from typing import cast

from netqos.backend import StateStore
from netqos.linux.network.link_kinds import OVERLAY_KINDS, POD_KINDS
from netqos_ebpf import foreign_fq
from netqos_ebpf.handle import DatapathHandle
from netqos_ebpf.kernel import pins
from netqos_ebpf.kernel.datapath import Datapath
from netqos_ebpf.kernel.errors import DeviceGone, HookUnavailable
from netqos_ebpf.kernel.hooks import Hooks
from netqos_ebpf.kernel.values import Attachment
from netqos_ebpf.network import NetworkCache
from netqos_ebpf.plan.objects import (
    DATAPATH,
    DEAD_LINKS,
    DOWNLOADS,
    OTHER_LAYOUTS,
    PRESENT,
    AddressKey,
    CgroupKey,
    DeviceKey,
    FqDeviceKey,
    FqLimitsKey,
    HookKey,
    Key,
    Network,
    Observed,
    PolicyKey,
    QdiscKey,
    RulesKey,
    SiblingKey,
    SlotKey,
    UplinkKey,
)
from netqos_ebpf.threads import in_thread


async def read(
    handle: DatapathHandle, cache: NetworkCache, state: StateStore, *, pod_namespaces: str | None
) -> Observed:
    """Return the managed objects, including those in the namespaces of the folder `pod_namespaces`."""
    network = await cache.read(pod_namespaces)
    datapath = handle.current()
    attached = await in_thread(lambda: list(_attachments(handle.hooks, network)))
    uses_tcx = handle.uses_tcx
    specs: dict[Key, object] = {}
    if datapath is not None or attached or handle.has_pins():
        specs[DATAPATH] = handle.is_loaded
    if pins.is_on_bpffs(handle.root) and (versions := pins.other_layouts(handle.root)):
        specs[OTHER_LAYOUTS] = f"map layout {', '.join(map(str, versions))}"
    if await in_thread(handle.hooks.has_dead_links):
        specs[DEAD_LINKS] = PRESENT
    specs |= {
        QdiscKey(ifindex): queues.is_ready
        for ifindex, queues in network.queues.items()
        if queues.root.owner == "ebpf"
    }
    specs |= {
        FqLimitsKey(ifindex): queues.is_ready
        for ifindex, queues in network.queues.items()
        if queues.is_foreign_fq and foreign_fq.is_raised(state, network.device_name(ifindex))
    }
    siblings = datapath.siblings() if datapath is not None else {}
    if datapath is not None:
        specs |= _entries(datapath)
        specs |= {SiblingKey(address): slot for address, (slot, _is_seen) in siblings.items()}
    for key, attachment in attached:
        is_placed = (attachment.kind == "tcx") == uses_tcx and not attachment.can_advance
        specs[key] = attachment.is_current and is_placed and key not in specs
    managed = frozenset(attachment.program_id for _key, attachment in attached)
    overlays = [ifindex for ifindex, device in network.devices.items() if device.kind in OVERLAY_KINDS]
    # A CNI treats all pods alike, so one port stands for its bridge.
    ports = {
        device.master: ifindex
        for ifindex, device in network.devices.items()
        if device.master and device.kind in POD_KINDS
    }
    entries = {*overlays, *ports.values(), *(key.ifindex for key in specs if isinstance(key, UplinkKey))}
    return Observed(
        ours=cast("Mapping[Hashable, object]", specs),
        network=network,
        pairs=await cache.pairs.read(network.devices, network.routes),
        needs_clsact=not (uses_tcx and pins.is_on_bpffs(handle.root)),
        lacks_bpffs=handle.could_use_tcx and not uses_tcx,
        seen_siblings=frozenset(address for address, (_slot, is_seen) in siblings.items() if is_seen),
        preceded=frozenset(key for key, attachment in attached if specs[key] and not attachment.is_first),
        shared_ingress=frozenset(
            [ifindex for ifindex in entries if await cache.has_foreign_program(ifindex, "ingress", managed)]
        ),
        shared_egress=frozenset(
            [ifindex for ifindex in overlays if await cache.has_foreign_program(ifindex, "egress", managed)]
        ),
    )


def policies(datapath: Datapath | None) -> dict[Key, object]:
    """Return the policies, which are cheap enough to read for every drift check."""
    return {PolicyKey(*key): policy for key, policy in datapath.policies().items()} if datapath else {}


def _entries(datapath: Datapath) -> dict[Key, object]:
    specs = policies(datapath)
    specs.update((UplinkKey(ifindex), uplink) for ifindex, uplink in datapath.uplinks.items().items())
    specs.update((SlotKey(number), slot) for number, slot in datapath.slots().items())
    specs.update((RulesKey(*key), digest) for key, digest in datapath.rule_digests().items())
    specs.update((DeviceKey(ifindex), slot) for ifindex, slot in datapath.devices.items().items())
    specs.update((FqDeviceKey(ifindex), PRESENT) for ifindex in datapath.fq_devices())
    specs.update((AddressKey(address), slot) for address, slot in datapath.addresses.items().items())
    specs.update((CgroupKey(number), slot) for number, slot in datapath.cgroups.items().items())
    if (downloads := datapath.downloads()) is not None:
        specs[DOWNLOADS] = downloads
    return specs


def _attachments(hooks: Hooks, network: Network) -> Iterator[tuple[HookKey, Attachment]]:
    yield from (
        (HookKey(attachment.ifindex, attachment.program), attachment) for attachment in hooks.attached()
    )
    for namespace in sorted({namespace for namespace, _peer in network.peers.values()}):
        # If the namespace cannot be entered, attaching fails too and reports the reason for its pod.
        with contextlib.suppress(DeviceGone, HookUnavailable):
            yield from (
                (HookKey(attachment.ifindex, attachment.program, namespace), attachment)
                for attachment in hooks.attached(Path(namespace))
            )
