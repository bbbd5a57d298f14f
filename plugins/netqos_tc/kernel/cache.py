"""Cache the observed kernel objects, and detect drift.

Reading everything takes tens of milliseconds at 500 pods, so objects are read again only when they may have changed:

- After netqos writes a few per-pod objects, those objects are read back. After any other write, everything is.
- A foreign rtnetlink event invalidates its device if that is a pod's, and otherwise all traffic control objects.
- A new nftables generation invalidates the table.
- The edge table is also read with the traffic control objects, because a chain vanishes with its device without
  a new generation.
- Every `RESYNC_S` the traffic control objects are read regardless, in case the kernel sent no event.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Final

from netqos.backend import StateStore
from netqos.linux.netlink import Message
from netqos_tc.htb.adjustable import AdjustableClasses
from netqos_tc.kernel.monitor import TopologyMonitor
from netqos_tc.kernel.nftables.nft_reader import TableDump
from netqos_tc.kernel.reader import Inventory, Reader
from netqos_tc.kernel.tc import htb
from netqos_tc.model import handles
from netqos_tc.model.keys import (
    ClassKey,
    EdgeKey,
    ElementKey,
    ElementMap,
    Key,
    LimiterKey,
    ProgramKey,
    QueueKey,
    RedirectKey,
    RulesKey,
    SetKey,
    TableKey,
)
from netqos_tc.model.specs import ClassSpec, EdgeSpec, Spec

RESYNC_S: Final = 60.0

_MAX_SINGLE_READS: Final = 64
"""Above this many objects or devices, one dump is cheaper than reading each of them."""


class KernelCache:
    """The last observation of one namespace. One task at a time may call it.

    `generation` is the nftables generation at which the table was read, or None if it must be read again.
    """

    def __init__(
        self, reader: Reader, monitor: TopologyMonitor, state: StateStore, monotonic: Callable[[], float]
    ) -> None:
        """Load the rule digests from `state`. The kernel is not read yet."""
        self._reader = reader
        self._monitor = monitor
        self._state = state
        self._monotonic = monotonic
        self._inventory = Inventory()
        self._is_stale = True
        self._stale_devices: set[int] = set()
        self._adjustable: Mapping[int, AdjustableClasses] = {}
        self._read_at_s = -math.inf
        self._table: dict[Key, Spec] = {}
        self._table_dump: TableDump | None = None
        self._edge: EdgeSpec | None = None
        self._edge_generation: int | None = None
        self._is_baseline = False
        """Whether the cached objects are the ones that the last observation or successful write left."""
        self._has_written = False
        self.generation: int | None = None
        self._digests = (reader.table.digests, reader.edge.digests)
        for digests in self._digests:
            digests.load(state)
        monitor.is_known = self._is_known

    async def observe(self, watched: Collection[int]) -> Inventory:
        """Return the current objects, as a copy. `watched` are devices whose routes matter if they go down."""
        self._is_baseline = False
        changed_hooks = await self._monitor.refresh(watched)
        self._reader.hooks.forget(changed_hooks)
        self._invalidate_devices(changed_hooks)
        self._invalidate_devices(self._monitor.take_touched())
        self._is_stale |= self._is_resync_due()
        if self._is_stale or not await self._read_stale_devices() or not await self._read_unannounced():
            await self._read_inventory()
        await self._read_table()
        if self._has_written:
            self._save_digests()
            self._has_written = False
        self._is_baseline = True
        cached = self._inventory
        specs = cached.specs | self._table
        _store(specs, EdgeKey(), self._edge)
        return replace(cached, specs=specs, hooks=dict(cached.hooks))

    async def has_drifted(
        self, devices: Collection[int], adjustable: Mapping[int, AdjustableClasses]
    ) -> bool:
        """Check whether the nft table, or the tree or root qdisc of one of `devices`, has changed.

        Classes in `adjustable` may have any value that the control loop could have written. Once drift is found, the
        result stays true until the next `observe`.
        """
        if not self._is_baseline:
            return True
        self._is_baseline = False
        self._adjustable = adjustable
        inventory = self._inventory
        table = self._table
        edge = self._edge
        touched = self._monitor.take_touched()
        self._invalidate_devices(touched)
        if self._is_resync_due():
            # The state directory may have been removed.
            self._save_digests(force=True)
        if touched is None or not touched.isdisjoint(devices) or self._is_resync_due():
            await self._read_inventory()
            if not _is_equivalent(inventory, self._inventory, devices, adjustable):
                return True
        await self._read_table()
        self._is_baseline = (self._table is table or self._table == table) and self._edge == edge
        return not self._is_baseline

    def begin_write(self, keys: Collection[Key]) -> None:
        """Note that these objects are about to be written. Call `invalidate` or `read_back` afterwards."""
        self._is_baseline = False
        self._has_written = True
        self._adjustable = {}
        self._reader.hooks.forget(
            key.ifindex for key in keys if isinstance(key, RedirectKey | LimiterKey | ProgramKey)
        )

    def note_written(self, key: ClassKey, spec: ClassSpec) -> None:
        """Note a class that was changed outside a plan, so that it does not count as drift."""
        self._inventory.specs[key] = spec

    def invalidate(self) -> None:
        """Read everything again at the next `observe`."""
        self._is_stale = True
        self._is_baseline = False
        self.generation = None
        self._table_dump = None

    async def read_back(self, keys: Collection[Key], *, commits: int) -> None:
        """Read objects that were written successfully, in `commits` nftables transactions."""
        in_table = [
            key for key in keys if isinstance(key, TableKey | EdgeKey | ElementKey | SetKey | RulesKey)
        ]
        in_trees = set(keys).difference(in_table)
        if in_trees:
            await self._read_back_trees(in_trees)
        if in_table:
            await self._read_back_table(in_table, commits)
        self._is_baseline = True

    def _is_known(self, event: Message) -> bool:
        """Check whether an event shows no change, or only one that the control loop may have made."""
        if self._is_stale:
            return False
        event_class = self._inventory.managed_class(event)
        if (
            event_class is not None
            and event_class.minor in handles.INNER
            and event_class.ifindex in self._adjustable
        ):
            inner = _inner_classes(self._inventory, event_class.ifindex) | {
                event_class.minor: event_class.spec
            }
            return self._adjustable[event_class.ifindex].is_loop_state(inner)
        return self._inventory.shows(event)

    def _invalidate_devices(self, devices: Collection[int] | None) -> None:
        """Read these devices again at the next `observe`, or everything for None."""
        self._stale_devices.update(devices or ())
        if devices is None or len(self._stale_devices) > _MAX_SINGLE_READS:
            self._is_stale = True
            self._stale_devices.clear()

    async def _read_stale_devices(self) -> bool:
        """Read the pods' devices that had an event. Return False if everything must be read."""
        while self._stale_devices:
            self._is_stale = True  # in case the read fails
            if not await self._reader.update_pod_device(self._inventory, self._stale_devices.pop()):
                return False
            self._is_stale = False
            self._forget_edge()
        return True

    def _forget_edge(self) -> None:
        if self._edge is not None:
            self._edge_generation = None

    async def _read_back_trees(self, keys: Collection[Key]) -> None:
        leaves = [
            key for key in keys if isinstance(key, ClassKey | QueueKey) and handles.is_allocated(key.minor)
        ]
        redirected = [key.ifindex for key in keys if isinstance(key, RedirectKey)]
        self._invalidate_devices(redirected)
        is_local = len(leaves) + len(redirected) == len(keys) <= _MAX_SINGLE_READS
        if not is_local or (redirected and (self._is_stale or not await self._read_stale_devices())):
            self._monitor.take_touched()
            await self._read_inventory()
            return
        specs = self._inventory.specs
        # Adding or deleting a child changes its parent too: HTB turns a leaf into an inner class, and back.
        pending = {(key.ifindex, key.minor) for key in leaves}
        done: set[tuple[int, int]] = set()
        while pending:
            ifindex, minor = pending.pop()
            done.add((ifindex, minor))
            observed_class = await self._reader.htb_class(ifindex, minor)
            spec = specs.get(ClassKey(ifindex, minor)) if observed_class is None else observed_class.spec
            if isinstance(spec, ClassSpec) and handles.is_allocated(parent := handles.minor_of(spec.parent)):
                pending |= {(ifindex, parent)} - done
            _store(specs, ClassKey(ifindex, minor), None if observed_class is None else observed_class.spec)
            _store(specs, QueueKey(ifindex, minor), await self._reader.leaf_qdisc(ifindex, minor))

    async def _read_back_table(self, keys: Collection[Key], commits: int) -> None:
        before = self.generation
        self.generation = None
        self._table_dump = None
        if before is not None and TableKey() not in keys and len(keys) <= _MAX_SINGLE_READS:
            for key in keys:
                is_net_cls = isinstance(key, ElementKey) and key.map is ElementMap.NC
                if isinstance(key, ElementKey | SetKey | RulesKey) and not is_net_cls:
                    _store(self._table, key, await self._reader.table.read_object(key))
            # Any other number means that another process has committed too.
            self.generation = before + commits
        await self._read_table()

    async def _read_inventory(self) -> None:
        self._is_stale = True
        self._stale_devices.clear()
        started_s = self._monotonic()
        self._inventory = await self._reader.inventory()
        self._is_stale = False
        self._read_at_s = started_s
        self._forget_edge()

    async def _read_unannounced(self) -> bool:
        """Read what changes without an event: direct packet counts and the loop's classes. False if any is gone."""
        specs = self._inventory.specs
        direct_packets = {}
        for ifindex in self._inventory.links:
            root = await self._reader.managed_root(ifindex)
            if root is None:
                return False
            direct_packets[ifindex] = htb.read_direct_packets(root.options)
            for minor in handles.INNER:
                observed_class = await self._reader.htb_class(ifindex, minor)
                if observed_class is None:
                    return False
                specs[ClassKey(ifindex, minor)] = observed_class.spec
        self._inventory.direct_packets = direct_packets
        return True

    async def _read_table(self) -> None:
        """Read the tables if the ruleset has changed.

        The change is usually in another table, so the dump is decoded only if it differs from the last one.
        """
        generation = await self._reader.table.generation()
        if generation != self.generation:
            dump = await self._reader.table.dump()
            if dump != self._table_dump:
                self._table = self._reader.table.decode(dump)
                self._table_dump = dump
            self.generation = generation
        if generation != self._edge_generation:
            self._edge = await self._reader.edge.read()
            self._edge_generation = generation

    def _save_digests(self, *, force: bool = False) -> None:
        for digests in self._digests:
            digests.save(self._state, force=force)

    def _is_resync_due(self) -> bool:
        return self._monotonic() - self._read_at_s >= RESYNC_S


def _store(specs: dict[Key, Spec], key: Key, spec: Spec | None) -> None:
    if spec is None:
        specs.pop(key, None)
    else:
        specs[key] = spec


def _is_equivalent(
    before: Inventory, now: Inventory, devices: Collection[int], adjustable: Mapping[int, AdjustableClasses]
) -> bool:
    """Compare two inventories, ignoring counters and the changes that the control loop may make."""
    if before.specs.keys() != now.specs.keys():
        return False
    if any(_root_identity(before, ifindex) != _root_identity(now, ifindex) for ifindex in devices):
        return False
    adjusted = set[int]()
    for key, spec in now.specs.items():
        if spec != before.specs[key]:
            if not (isinstance(key, ClassKey) and key.minor in handles.INNER and key.ifindex in adjustable):
                return False
            adjusted.add(key.ifindex)
    return all(adjustable[ifindex].is_loop_state(_inner_classes(now, ifindex)) for ifindex in adjusted)


def _root_identity(inventory: Inventory, ifindex: int) -> tuple[str, int, int | None] | None:
    root = inventory.roots.get(ifindex)
    return None if root is None else (root.kind, root.handle, root.default_minor)


def _inner_classes(inventory: Inventory, ifindex: int) -> dict[int, ClassSpec]:
    inner_specs = {minor: inventory.specs.get(ClassKey(ifindex, minor)) for minor in handles.INNER}
    return {minor: spec for minor, spec in inner_specs.items() if isinstance(spec, ClassSpec)}
