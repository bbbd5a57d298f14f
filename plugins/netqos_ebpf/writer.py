"""Apply the operations of a plan, one at a time. A failure skips only the operations that depend on it."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TypeVar, assert_never, cast

from netqos.backend import StateStore, takeover
from netqos.backend.saved_roots import SavedRoots, document_name
from netqos.errors import NetqosError
from netqos.linux.netlink import NetlinkSocket
from netqos.model.plan import SKIPPED, ApplyResult, Failure, Operation
from netqos_ebpf import foreign_fq, fq
from netqos_ebpf.handle import DatapathHandle
from netqos_ebpf.kernel import pins
from netqos_ebpf.kernel.datapath import Datapath, Table
from netqos_ebpf.kernel.errors import DeviceGone
from netqos_ebpf.kernel.values import Downloads, Policy, Slot
from netqos_ebpf.plan.diff import Edit
from netqos_ebpf.plan.objects import (
    AddressKey,
    CgroupKey,
    DatapathKey,
    DeadLinksKey,
    DeviceKey,
    DownloadsKey,
    EntryKey,
    FqDeviceKey,
    FqLimitsKey,
    HookKey,
    Key,
    OtherLayoutsKey,
    PolicyKey,
    QdiscKey,
    RulesKey,
    SiblingKey,
    SlotKey,
    UplinkKey,
)
from netqos_ebpf.threads import in_thread

_K = TypeVar("_K")
_V = TypeVar("_V")


@dataclass(frozen=True, slots=True, kw_only=True)
class Writer:
    """Writes to the kernel of the calling thread's network namespace."""

    handle: DatapathHandle
    route: NetlinkSocket
    state: StateStore
    saved_roots: SavedRoots

    async def apply(self, operations: Sequence[Operation]) -> ApplyResult:
        """Run the operations in order."""
        failed: dict[Key, Failure] = {}
        for operation in operations:
            edit = operation.payload
            assert isinstance(edit, Edit)
            if blocker := next((failed[key] for key in edit.needs if key in failed), None):
                message = f"it waits for {blocker.operation.subject}"
                failed[edit.key] = Failure(operation=operation, code=SKIPPED, message=message)
                continue
            try:
                await self._write(edit)
            except NetqosError as problem:
                failed[edit.key] = Failure(
                    operation=operation, code=type(problem).__name__, message=str(problem)
                )
        return ApplyResult(applied=len(operations) - len(failed), failures=tuple(failed.values()))

    async def _write(self, edit: Edit) -> None:
        match key := edit.key:
            case DatapathKey() if edit.after is None:
                await in_thread(self.handle.remove)
            case DatapathKey():
                await in_thread(self.handle.load)
            case OtherLayoutsKey():
                await in_thread(partial(pins.remove_other_layouts, self.handle.root))
            case DeadLinksKey():
                await in_thread(self.handle.hooks.prune)
            case QdiscKey():
                await self._write_qdisc(key.ifindex, edit)
            case FqLimitsKey():
                write = foreign_fq.restore_limits if edit.after is None else foreign_fq.raise_limits
                await write(self.route, self.state, key.ifindex, edit.device)
            case HookKey():
                change = self.handle.hooks.detach if edit.after is None else self.handle.hooks.attach
                namespace = Path(key.namespace) if key.namespace else None
                with contextlib.suppress(DeviceGone):
                    await in_thread(partial(change, key.ifindex, key.program, namespace))
            case _:
                with self.handle.opened() as datapath:
                    _write_entry(datapath, key, edit)

    async def _write_qdisc(self, ifindex: int, edit: Edit) -> None:
        # A node has hundreds of pods' devices, and reading one root qdisc means dumping them all.
        if not edit.is_uplink and (edit.root is None or edit.root.is_default):
            if edit.before is None:
                await fq.add_root(self.route, ifindex)
            elif edit.after is None:
                await fq.delete_root(self.route, ifindex)
            else:
                await fq.install(self.route, ifindex, per_queue=False)
            self.state.delete(document_name(edit.device))
        else:
            await self._replace_root(ifindex, edit)

    async def _replace_root(self, ifindex: int, edit: Edit) -> None:
        queues = (await fq.read(self.route)).get(ifindex)
        document = document_name(edit.device)
        is_managed = queues is not None and queues.root.owner == "ebpf"
        if edit.after is None and is_managed:
            failure = await takeover.restore(self.route, self.state, ifindex, edit.device, original=edit.root)
            fq.raise_first([failure])
            return
        if edit.after is None:
            self.state.delete(document)
            return
        if not is_managed:
            root = queues.root if queues is not None else None
            if edit.before is None and root == edit.root and (root is None or root.is_default):
                self.state.delete(document)  # a document for each pod's device would outlive the pod
            else:
                takeover.save(self.state, edit.device, observed=root, planned=edit.root)
                if root is not None:
                    self.saved_roots.note_replaced(ifindex, edit.device, root)
        await fq.install(self.route, ifindex, per_queue=edit.is_uplink)


def _write_entry(datapath: Datapath, key: EntryKey, edit: Edit) -> None:  # noqa: C901 - one case for each kind of key
    match key:
        case PolicyKey():
            datapath.set_policy(key.domain, key.direction, cast("Policy | None", edit.after))
        case SlotKey() if isinstance(edit.after, Slot):
            datapath.set_slot(key.number, edit.after)
        case SlotKey():
            datapath.delete_slot(key.number)
        case RulesKey():
            datapath.set_rules(key.slot, key.direction, edit.rules)
        case UplinkKey():
            _store(datapath.uplinks, key.ifindex, edit.after)
        case DeviceKey():
            _store(datapath.devices, key.ifindex, edit.after)
        case FqDeviceKey():
            datapath.set_fq_device(key.ifindex, has_fq=edit.after is not None)
        case AddressKey():
            _store(datapath.addresses, key.address, edit.after)
        case SiblingKey():
            datapath.set_sibling(key.address, cast("int | None", edit.after))
        case DownloadsKey():
            datapath.set_downloads(cast("Downloads | None", edit.after))
        case CgroupKey():
            _store(datapath.cgroups, key.cgroup_id, edit.after)
        case _:
            assert_never(key)


def _store(table: Table[_K, _V], key: _K, value: object) -> None:
    if value is None:
        table.delete(key)
    else:
        table.set(key, cast("_V", value))
