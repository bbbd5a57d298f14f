"""Read the managed qdiscs, classes, filters and IFB from the kernel, with the foreign root and clsact qdiscs."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from pyroute2.netlink import rtnl

from netqos.linux.netlink import DumpDecoder, Message, NetlinkSocket, Request, RequestFailed, text
from netqos.linux.network import links
from netqos.linux.network.links import Link
from netqos.linux.traffic_control import tc, tc_requests
from netqos.linux.traffic_control.clsact import program_name
from netqos.linux.traffic_control.qdiscs import by_device, dump_qdiscs, root_of
from netqos.linux.traffic_control.root_qdisc import Root
from netqos.linux.traffic_control.tc import Filter, Qdisc
from netqos_tc.kernel.leaf_children import qdisc_at
from netqos_tc.kernel.nftables.edge_reader import EdgeReader
from netqos_tc.kernel.nftables.nft_reader import TableReader
from netqos_tc.kernel.tc import htb, leaf_qdiscs, limiters, redirect
from netqos_tc.kernel.tc.htb import HtbClass
from netqos_tc.model import handles
from netqos_tc.model.keys import (
    ClassKey,
    FilterKey,
    Key,
    LimiterKey,
    LinkKey,
    ProgramKey,
    QueueKey,
    RedirectKey,
    RootKey,
)
from netqos_tc.model.specs import TBF, FilterSpec, LeafQueueSpec, LinkSpec, ProgramSpec, RedirectSpec, Spec
from netqos_tc.model.topology import Hook
from netqos_tc.plan import findings

_FILTER_PARENTS: Final = (0, *sorted(handles.INNER))
"""The minors whose filters classify packets: the root qdisc and the inner classes."""

_PROGRAMS: Final = frozenset({handles.SAVE_CLASS, handles.RESTORE_CLASS})


class Clsact(NamedTuple):
    """The filters of one device: the foreign ones, the IFB redirect, the programs, and the target of its limiter.

    The target is -1 if the limiter's redirect must be created again.
    """

    hook: Hook
    redirect: RedirectSpec | None = None
    programs: tuple[tuple[ProgramKey, ProgramSpec], ...] = ()
    limiter_target: int | None = None


@dataclass(slots=True, kw_only=True)
class Inventory:
    """The observed kernel objects.

    `specs` are the managed objects and `roots` the foreign root qdiscs. `links` are the devices with a managed tree,
    and `direct_packets` counts what their roots sent unshaped. `foreign_ifb` describes a foreign device that has the
    IFB's name or index. `attached` lists the keys of the limiters and programs among `specs`.
    """

    specs: dict[Key, Spec] = field(default_factory=dict)
    roots: dict[int, Root] = field(default_factory=dict)
    links: dict[int, Link] = field(default_factory=dict)
    direct_packets: dict[int, int] = field(default_factory=dict)
    hooks: dict[int, Hook] = field(default_factory=dict)
    foreign_ifb: str | None = None
    attached: tuple[LimiterKey | ProgramKey, ...] = ()

    def shows(self, event: Message) -> bool:
        """Check whether a notification describes a class or qdisc just as it is known.

        The kernel multicasts its reply to another process's read too, and nothing marks that as a read.
        """
        if event.type == rtnl.RTM_NEWTCLASS:
            event_class = self.managed_class(event)
            return (
                event_class is not None
                and self.specs.get(ClassKey(event_class.ifindex, event_class.minor)) == event_class.spec
            )
        qdisc = tc.decode_qdisc(event.body)
        # The reply to a request by handle has no parent. Any qdisc but the root then matches nothing below.
        qdisc = replace(qdisc, parent=qdisc.parent or tc.ROOT)
        ifindex = qdisc.device
        parent = qdisc.parent
        if parent == tc.CLSACT:
            hook = self.hooks.get(ifindex)
            return hook is not None and hook.has_clsact == (qdisc.kind == "clsact")
        if is_managed_root(qdisc):
            return self.specs.get(RootKey(ifindex)) == htb.read_root_spec(qdisc)
        if self._is_in_tree(ifindex, parent):
            known = self.specs.get(QueueKey(ifindex, handles.minor_of(parent)))
            if isinstance(known, LeafQueueSpec) and known.has_child:  # the child has its own notifications
                known = replace(known, fair=None)
            return known == leaf_qdiscs.read(qdisc.kind, qdisc.options)
        root = self.roots.get(ifindex) if parent == tc.ROOT else None
        return root is not None and (root.kind, root.handle, root.options) == (
            qdisc.kind,
            qdisc.handle,
            qdisc.options,
        )

    def managed_class(self, event: Message) -> HtbClass | None:
        """Decode a notification if it describes a class of a managed tree."""
        _family, ifindex, handle, _parent, _info = tc.TCMSG.unpack_from(event.body)
        is_htb_class = (
            event.type == rtnl.RTM_NEWTCLASS and text(tc.attribute_of(event.body, tc.TCA_KIND)) == "htb"
        )
        return htb.read_class(event) if is_htb_class and self._is_in_tree(ifindex, handle) else None

    def _is_in_tree(self, ifindex: int, classid: int) -> bool:
        return ifindex in self.links and handles.major_of(classid) == handles.kind_on(ifindex).major

    def redirects(self) -> dict[int, RedirectSpec]:
        """Return the redirects by device."""
        redirect_specs = ((ifindex, self.specs.get(RedirectKey(ifindex))) for ifindex in self.hooks)
        return {ifindex: spec for ifindex, spec in redirect_specs if isinstance(spec, RedirectSpec)}

    def disown_unmarked_redirects(self, own_hooks: Collection[int]) -> None:
        """Treat a filter with the redirect's preference but no cookie as foreign, unless netqos made the clsact."""
        for ifindex, spec in self.redirects().items():
            if not spec.is_marked and ifindex not in own_hooks:
                hook = self.hooks[ifindex]
                taken = tuple(sorted((*hook.preferences, handles.REDIRECT_PREFERENCE)))
                self.hooks[ifindex] = replace(hook, preferences=taken)
                del self.specs[RedirectKey(ifindex)]


class ClsactReader:
    """Reads the filters of clsact qdiscs. That takes two dumps per device, so results are kept until `forget`."""

    def __init__(self, route: NetlinkSocket) -> None:
        """The caller closes the socket."""
        self._route = route
        self._cached: dict[int, Clsact] = {}

    def forget(self, devices: Iterable[int] | None) -> None:
        """Read these devices again next time, or all devices for None."""
        for ifindex in list(self._cached) if devices is None else devices:
            self._cached.pop(ifindex, None)

    def forget_redirects(self) -> None:
        """Read every device that has a redirect again next time."""
        self.forget([ifindex for ifindex, clsact in self._cached.items() if clsact.redirect is not None])

    async def read(self, qdiscs: Iterable[Qdisc]) -> Mapping[int, Clsact]:
        """Return the filters of each device that has a clsact or ingress qdisc among `qdiscs`."""
        self._cached = {
            qdisc.device: self._cached.get(qdisc.device) or await self._read(qdisc)
            for qdisc in qdiscs
            if qdisc.parent == tc.CLSACT
        }
        return self._cached

    async def read_device(self, ifindex: int, qdisc: Qdisc | None) -> Clsact | None:
        """Read one device's filters again. `qdisc` is its clsact qdisc, if it has one."""
        self._cached.pop(ifindex, None)
        if qdisc is not None:
            self._cached[ifindex] = await self._read(qdisc)
        return self._cached.get(ifindex)

    async def has_clsact(self, ifindex: int) -> bool:
        """Check whether a device has a clsact qdisc."""
        reply = await _find(self._route, tc_requests.get_qdisc_at(ifindex, tc.CLSACT))
        return reply is not None and tc.decode_qdisc(reply.body).kind == "clsact"

    async def has_no_foreign_filters(self, ifindex: int) -> bool:
        """Check that a device's clsact qdisc has no filter other than the redirect."""
        try:
            foreign = redirect.preferences(await _filters(self._route, ifindex, tc.HOOKS["egress"]))
            return not foreign and not await _filters(self._route, ifindex, tc.HOOKS["ingress"])
        except RequestFailed:
            return False

    async def _read(self, qdisc: Qdisc) -> Clsact:
        if qdisc.kind != "clsact":
            return Clsact(Hook(has_ingress=True))
        egress = await self._dump(qdisc.device, "egress")
        ingress = await self._dump(qdisc.device, "ingress")
        limiter = next(filter(redirect.is_ingress_redirect, ingress), None)
        foreign_ingress = {
            tc_filter.preference
            for tc_filter in ingress
            if tc_filter.sees_packets and tc_filter is not limiter
        }
        hook = Hook(
            has_clsact=True,
            is_managed=any(tc_filter.marks_managed_clsact for tc_filter in (*egress, *ingress)),
            has_block=bool(qdisc.egress_block),
            preferences=redirect.preferences(egress),
            ingress_preferences=tuple(sorted(foreign_ingress)),
            edits=redirect.edits(egress),
        )
        running = (tc_filter for tc_filter in egress if tc_filter.sees_packets and not tc_filter.chain)
        programs = tuple(
            (ProgramKey(qdisc.device, program_name(tc_filter)), ProgramSpec(is_first=place == 0))
            for place, tc_filter in enumerate(running)
            if program_name(tc_filter) in _PROGRAMS
        )
        limiter_target = None
        if limiter is not None:
            limiter_target = -1 if limiter.handle == tc.SHARED_HANDLE else limiter.target
        return Clsact(hook, redirect.read_redirect(egress), programs, limiter_target)

    async def _dump(self, ifindex: int, hook: str) -> Sequence[Filter]:
        try:
            return await _filters(self._route, ifindex, tc.HOOKS[hook])
        except RequestFailed:
            return []


class Reader:
    """Reads the traffic control objects of one namespace, and its nft tables through `table` and `edge`.

    A method that reads one object returns None if the object or its device does not exist.
    """

    def __init__(self, route: NetlinkSocket, netfilter: NetlinkSocket) -> None:
        """The caller closes both sockets."""
        self._route = route
        self._qdisc_decoder = DumpDecoder(lambda message: tc.decode_qdisc(message.body))
        self.table: Final = TableReader(netfilter)
        self.edge: Final = EdgeReader(netfilter)
        self.hooks: Final = ClsactReader(route)

    async def inventory(self) -> Inventory:
        """Read everything except the nft tables."""
        qdiscs = await self._qdiscs()
        inventory = Inventory(roots=_foreign_roots(qdiscs))
        await self._add_ifb(inventory, qdiscs)
        await self._add_hooks(inventory, qdiscs)
        for root in filter(is_managed_root, qdiscs):
            if root.device != handles.IFB_INDEX or inventory.foreign_ifb is None:
                await self._add_tree(inventory, root, qdiscs)
        return inventory

    async def update_pod_device(self, inventory: Inventory, ifindex: int) -> bool:
        """Read one device into `inventory`, as `self.inventory()` would. The device may be gone.

        Return False if it has or had more than a redirect, or is one of the backend's own. That needs a full read.
        """
        is_own = ifindex == handles.IFB_INDEX or ifindex > handles.LIMITER_IFB_BASE
        had_more = ifindex in inventory.links or any(key.ifindex == ifindex for key in inventory.attached)
        if is_own or had_more or LinkKey(handles.IFB_INDEX) not in inventory.specs:
            return False
        requests = (tc_requests.get_qdisc_at(ifindex, parent) for parent in (tc.ROOT, tc.CLSACT))
        replies = [await _find(self._route, request) for request in requests]
        qdiscs = [tc.decode_qdisc(reply.body) for reply in replies if reply is not None]
        if any(qdisc.parent == tc.ROOT and qdisc.kind != "noqueue" for qdisc in qdiscs):
            return False
        hook = next((qdisc for qdisc in qdiscs if qdisc.parent == tc.CLSACT), None)
        clsact = await self.hooks.read_device(ifindex, hook)
        # Earlier observations share `roots`.
        inventory.roots = {index: root for index, root in inventory.roots.items() if index != ifindex}
        inventory.roots |= _foreign_roots(qdiscs)
        inventory.hooks.pop(ifindex, None)
        inventory.specs.pop(RedirectKey(ifindex), None)
        if clsact is None:
            return True
        inventory.hooks[ifindex] = clsact.hook
        if clsact.redirect is not None:
            inventory.specs[RedirectKey(ifindex)] = clsact.redirect
        return not clsact.programs and clsact.limiter_target is None

    async def foreign_root(self, ifindex: int) -> Root | None:
        """Read a device's foreign root qdisc, as `inventory` reports it."""
        return _foreign_roots(qdisc for qdisc in await self._qdiscs() if qdisc.device == ifindex).get(ifindex)

    async def managed_root(self, ifindex: int) -> Qdisc | None:
        """Read a device's managed root qdisc."""
        reply = await _find(self._route, tc_requests.get_qdisc_at(ifindex, handles.PARENT_ROOT))
        root = None if reply is None else tc.decode_qdisc(reply.body)
        return root if root is not None and is_managed_root(root) else None

    async def has_managed_root(self, ifindex: int) -> bool:
        """Check whether a device has a managed tree."""
        return await self.managed_root(ifindex) is not None

    async def classes(self, ifindex: int) -> list[HtbClass]:
        """Read the classes of a device's managed tree."""
        return [htb.read_class(message) for message in await self._route.dump(htb.dump_classes(ifindex))]

    async def htb_class(self, ifindex: int, minor: int) -> HtbClass | None:
        """Read one class of a device's managed tree."""
        reply = await _find(self._route, htb.get_class(ifindex, minor))
        return None if reply is None else htb.read_class(reply)

    async def leaf_qdisc(self, ifindex: int, minor: int) -> LeafQueueSpec | None:
        """Read the leaf qdisc of a class. The kernel's default leaf qdisc is hidden, and reads as None."""
        qdisc = await qdisc_at(self._route, ifindex, handles.class_id(minor, ifindex))
        if qdisc is None:
            return None
        child = None
        if qdisc.kind == TBF:
            child = await qdisc_at(self._route, ifindex, leaf_qdiscs.child_parent(qdisc))
        return leaf_qdiscs.read_leaf(qdisc, child)

    async def own_link(self, *, has_tree: bool) -> LinkSpec | None:
        """Read the managed IFB. `has_tree` says that the device with its index has a managed tree."""
        link = await self.link(handles.IFB_INDEX)
        return None if link is None else redirect.read_own_link(link, has_tree=has_tree)

    async def link(self, ifindex: int, name: str = "") -> Link | None:
        """Read one device, by name if `ifindex` is 0."""
        reply = await _find(self._route, links.get_link(ifindex, name))
        return None if reply is None else links.decode_link(reply.body)

    async def _qdiscs(self) -> list[Qdisc]:
        return self._qdisc_decoder.decode(await self._route.dump(dump_qdiscs()))

    async def _add_ifb(self, inventory: Inventory, qdiscs: Iterable[Qdisc]) -> None:
        link = await self.link(handles.IFB_INDEX)
        if link is not None:
            attached = [qdisc for qdisc in qdiscs if qdisc.device == link.index]
            spec = redirect.read_own_link(
                link,
                has_tree=any(map(is_managed_root, attached)),
                has_foreign_hook=any(qdisc.parent == tc.CLSACT for qdisc in attached),
            )
            if spec is not None:
                inventory.specs[LinkKey(handles.IFB_INDEX)] = spec
                return
        link = link or await self.link(0, handles.IFB_NAME)
        if link is not None:
            inventory.foreign_ifb = f"there is a device {link.name} (index {link.index})"

    async def _add_hooks(self, inventory: Inventory, qdiscs: Sequence[Qdisc]) -> None:
        if LinkKey(handles.IFB_INDEX) not in inventory.specs:
            self.hooks.forget_redirects()  # the IFB may have just been deleted, which leaves them without a target
        others = (
            qdisc
            for qdisc in qdiscs
            if qdisc.device != handles.IFB_INDEX or inventory.foreign_ifb is not None
        )
        hooked = await self.hooks.read(others)
        for ifindex, clsact in hooked.items():
            inventory.hooks[ifindex] = clsact.hook
            inventory.specs.update(clsact.programs)
            if clsact.redirect is not None:
                inventory.specs[RedirectKey(ifindex)] = clsact.redirect
        ifbs = [
            links.decode_link(message.body) for message in await self._route.dump(links.dump_links_of("ifb"))
        ]
        targets = {
            ifindex: clsact.limiter_target
            for ifindex, clsact in hooked.items()
            if clsact.limiter_target is not None
        }
        limited = limiters.read(qdiscs, ifbs, targets)
        inventory.specs.update(limited.items())
        inventory.attached = (
            *limited,
            *(key for clsact in hooked.values() for key, _spec in clsact.programs),
        )

    async def _add_tree(self, inventory: Inventory, root: Qdisc, qdiscs: Iterable[Qdisc]) -> None:
        ifindex = root.device
        link = await self.link(ifindex)
        if link is None:
            return
        inventory.links[ifindex] = link
        inventory.direct_packets[ifindex] = htb.read_direct_packets(root.options)
        inventory.specs[RootKey(ifindex)] = htb.read_root_spec(root)
        classes = await self.classes(ifindex)
        inventory.specs.update((ClassKey(ifindex, htb_class.minor), htb_class.spec) for htb_class in classes)
        minors = {
            handles.class_id(htb_class.minor, ifindex): htb_class.minor
            for htb_class in classes
            if htb_class.minor not in handles.INNER
        }
        by_parent = {qdisc.parent: qdisc for qdisc in qdiscs if qdisc.device == ifindex}
        for parent, qdisc in by_parent.items():
            if parent in minors:
                child = by_parent.get(leaf_qdiscs.child_parent(qdisc))
                inventory.specs[QueueKey(ifindex, minors[parent])] = leaf_qdiscs.read_leaf(qdisc, child)
        filters = await self._filters(ifindex, _FILTER_PARENTS)
        # A filter on a leaf has no effect. But u32 lists all of a tree's filters with one preference under each
        # parent that uses it, so a duplicate may really be attached to a leaf.
        if any(spec.more for spec in filters.values()):
            filters |= await self._filters(ifindex, minors.values())
        inventory.specs.update(filters.items())

    async def _filters(self, ifindex: int, minors: Iterable[int]) -> dict[FilterKey, FilterSpec]:
        """Read the first filter of each preference under these parents, with the number of filters that follow it."""
        filters: dict[FilterKey, FilterSpec] = {}
        hash_tables: dict[FilterKey, list[Filter]] = {}
        for minor in minors:
            for entry in await _filters(self._route, ifindex, handles.class_id(minor, ifindex)):
                key = FilterKey(ifindex, entry.preference, minor=minor, chain=entry.chain)
                spec = htb.filter_spec(entry, ifindex)
                first = filters.get(key)
                if htb.is_hash_table(entry):
                    hash_tables.setdefault(key, []).append(entry)
                elif spec is not None:
                    filters[key] = spec if first is None else replace(first, more=first.more + 1)
        for key, tables in hash_tables.items():
            table_handles = [table.handle for table in tables]
            spec = findings.with_tables(key, filters.get(key), tables[0].protocol, table_handles)
            if spec is not None:
                filters[key] = spec
        return filters


def is_managed_root(qdisc: Qdisc) -> bool:
    """Check whether a qdisc is the root of a managed tree."""
    return qdisc.parent == handles.PARENT_ROOT and (qdisc.kind, qdisc.handle) == (
        "htb",
        handles.kind_on(qdisc.device).root,
    )


async def _find(route: NetlinkSocket, request: Request) -> Message | None:
    try:
        return await route.find(request)
    except RequestFailed:
        return None


async def _filters(route: NetlinkSocket, ifindex: int, parent: int) -> list[Filter]:
    messages = await route.dump(tc_requests.dump_filters(ifindex, parent))
    return tc.without_counting(tc.decode_filter(message.body) for message in messages)


def _foreign_roots(qdiscs: Iterable[Qdisc]) -> dict[int, Root]:
    """Collect each foreign root qdisc with the qdiscs below it."""
    return {
        ifindex: replace(
            root,
            has_egress_hook=any(qdisc.kind == "clsact" for qdisc in listed),
            default_minor=htb.read_default_minor(root.options)
            if root.kind == "htb" and root.options
            else None,
        )
        for ifindex, listed in by_device(qdiscs).items()
        if not any(map(is_managed_root, listed)) and (root := root_of(listed)) is not None
    }
