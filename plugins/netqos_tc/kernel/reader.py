"""Reads the kernel's state into an `Inventory`: qdiscs, classes, queues, filters, table, elements. Decides nothing.

Reads what is at the egress hooks of devices. Decides nothing.

Five hundred devices are five hundred dumps, so what was read is kept until somebody says that it has changed: the
kernel tells of every change that others make (`netqos_tc.kernel.monitor`), the backend of its own.

What was read of the kernel, as it is put together.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from netqos.linux import netlink
from netqos.linux.netlink import Channel, Message, RequestRefused
from netqos_tc.htb import classids
from netqos_tc.kernel import leaf_qdiscs, tc
from netqos_tc.kernel import redirect as kernel_redirect
from netqos_tc.kernel.links import Link, read_link
from netqos_tc.kernel.nft_reader import TableReader
from netqos_tc.kernel.tc import HtbClass, Qdisc
from netqos_tc.model import handles as model_handles
from netqos_tc.model.keys import ClassKey, FilterKey, Key, LinkKey, QueueKey, RedirectKey, RootKey
from netqos_tc.model.root_qdisc import Child, Root
from netqos_tc.model.specs import FilterSpec, LinkSpec, RedirectSpec, Spec
from netqos_tc.model.topology import Hook
from netqos_tc.plan import findings

Met = tuple[Hook, RedirectSpec | None]
"""What others have at a hook, and what stands there with our preference."""


class HookReader:
    """Reads through a channel, and keeps what it has read."""

    def __init__(self, route: Channel) -> None:
        """The channel stays the caller's."""
        self._route = route
        self._kept: dict[int, Met] = {}

    def forget(self, changed: Iterable[int] | None) -> None:
        """Read the hooks of these devices anew the next time, and of all for None."""
        for ifindex in list(self._kept) if changed is None else changed:
            self._kept.pop(ifindex, None)

    def read(self, qdiscs: Iterable[Qdisc]) -> Mapping[int, Met]:
        """What is at the hook of each device that has one, by the qdiscs of all devices."""
        hooked = [one for one in qdiscs if one.parent == netlink.CLSACT]
        self._kept = {one.ifindex: self._kept.get(one.ifindex) or self._read(one) for one in hooked}
        return self._kept

    def has_hook(self, ifindex: int) -> bool:
        """Whether a device has a hook for filters (clsact)."""
        try:
            found = self._route.find(tc.get_qdisc_at(ifindex, netlink.CLSACT))
        except RequestRefused:
            return False
        return found is not None and tc.read_qdisc(found).kind == "clsact"

    def is_ours_alone(self, ifindex: int) -> bool:
        """Whether nothing is at a device's hook but what has our preference."""
        try:
            others = kernel_redirect.preferences(self._route.dump(kernel_redirect.dump_filters(ifindex)))
            return not others and not self._route.dump(kernel_redirect.dump_ingress_filters(ifindex))
        except RequestRefused:
            return False

    def _read(self, qdisc: Qdisc) -> Met:
        if qdisc.kind != "clsact":
            return Hook(has_ingress=True), None
        messages = self._egress_filters(qdisc.ifindex)
        preferences = kernel_redirect.preferences(messages)
        hook = Hook(
            has_clsact=True,
            has_block=bool(qdisc.egress_block),
            preferences=preferences,
            edits=kernel_redirect.edits(messages),
        )
        return hook, kernel_redirect.read_redirect(messages)

    def _egress_filters(self, ifindex: int) -> list[Message]:
        try:
            return self._route.dump(kernel_redirect.dump_filters(ifindex))
        except RequestRefused:
            return []


@dataclass(slots=True, kw_only=True)
class Inventory:
    """What was read. `links` are the devices with a tree, `direct_packets` what their roots sent unshaped.

    `table` are those of `specs` that are in our nft table, `has_more` tells of filters as we never make them.
    `foreign_ifb` says what stands where our IFB belongs.
    """

    specs: dict[Key, Spec] = field(default_factory=dict)
    table: Mapping[Key, Spec] = field(default_factory=dict)
    has_more: bool = False
    roots: dict[int, Root] = field(default_factory=dict)
    links: dict[int, Link] = field(default_factory=dict)
    direct_packets: dict[int, int] = field(default_factory=dict)
    hooks: dict[int, Hook] = field(default_factory=dict)
    foreign_ifb: str | None = None
    names: Mapping[str, int] | None = None

    def own_hooks(self) -> frozenset[int]:
        """The devices whose hook our filter says to be ours."""
        return frozenset(ifindex for ifindex, spec in self._redirects() if spec.owns_hook)

    @property
    def led(self) -> frozenset[int]:
        """The devices that lead to our IFB."""
        return frozenset(ifindex for ifindex, _spec in self._redirects())

    def leave_to_others(self, own_hooks: Collection[int]) -> None:
        """Take what has our preference but not our mark for somebody's, but at a hook that we made."""
        for ifindex, spec in self._redirects():
            if not spec.is_marked and ifindex not in own_hooks:
                hook = self.hooks[ifindex]
                taken = tuple(sorted((*hook.preferences, model_handles.HOOK_PREFERENCE)))
                self.hooks[ifindex] = replace(hook, preferences=taken)
                del self.specs[RedirectKey(ifindex)]

    def _redirects(self) -> list[tuple[int, RedirectSpec]]:
        found = ((ifindex, self.specs.get(RedirectKey(ifindex))) for ifindex in self.hooks)
        return [(ifindex, spec) for ifindex, spec in found if isinstance(spec, RedirectSpec)]

    def owners(self) -> Mapping[str, int]:
        """The minor of every leaf by the name under which it has that; read once."""
        if self.names is None:
            self.names = classids.names_of(self.specs)
        return self.names


FILTERED = (0, *sorted(model_handles.INNER))
"""The places in our tree, by minor, whose filters packets meet: the root, and classes that are not leaves."""


class Reader:
    """Reads through two channels of one namespace."""

    def __init__(self, route: Channel, netfilter: Channel) -> None:
        """Both channels stay the caller's."""
        self._route = route
        self.table: Final = TableReader(netfilter)
        self.hooks: Final = HookReader(route)

    def inventory(self) -> Inventory:
        """Everything of ours, and the roots that are not ours."""
        found = Inventory()
        qdiscs = [tc.read_qdisc(message) for message in self._route.dump(tc.dump_qdiscs())]
        self.add_places(found, qdiscs)
        for root in qdiscs:
            if is_our_root(root) and (root.ifindex != model_handles.IFB_INDEX or found.foreign_ifb is None):
                self._add_tree(found, root, qdiscs)
        found.table = self.table.specs()
        found.specs.update(found.table)
        found.has_more = any(isinstance(one, FilterSpec) and one.more for one in found.specs.values())
        return found

    def add_places(self, found: Inventory, qdiscs: Sequence[Qdisc]) -> None:
        """What trees stand on and what leads to them: the roots that are not ours, our IFB, and hooks."""
        found.roots.update(_foreign_roots(qdiscs))
        self._add_link(found, qdiscs)
        if LinkKey(model_handles.IFB_INDEX) not in found.specs:
            self.hooks.forget(None)  # it may have gone a moment ago: then each redirect leads nowhere
        hooked = (
            one for one in qdiscs if one.ifindex != model_handles.IFB_INDEX or found.foreign_ifb is not None
        )
        for ifindex, (hook, redirect) in self.hooks.read(hooked).items():
            found.hooks[ifindex] = hook
            if redirect is not None:
                found.specs[RedirectKey(ifindex)] = redirect

    def rooted(self) -> frozenset[int]:
        """The devices that have a tree of ours."""
        messages = self._route.dump(tc.dump_qdiscs())
        tops = (
            one for one in messages if netlink.TCMSG.unpack_from(one.body)[3] == model_handles.PARENT_ROOT
        )
        return frozenset(root.ifindex for root in map(tc.read_qdisc, tops) if is_our_root(root))

    def root_of(self, ifindex: int) -> Root | None:
        """The root of one device that is not ours, as `inventory` gives it."""
        qdiscs = [tc.read_qdisc(message) for message in self._route.dump(tc.dump_qdiscs())]
        return _foreign_roots(one for one in qdiscs if one.ifindex == ifindex).get(ifindex)

    def our_root(self, ifindex: int) -> Qdisc | None:
        """The root of our tree on a device, None where it has none."""
        try:
            found = self._route.find(tc.get_root_of(ifindex))
        except RequestRefused:
            return None
        root = tc.read_qdisc(found) if found is not None else None
        return root if root is not None and is_our_root(root) else None

    def has_our_root(self, ifindex: int) -> bool:
        """Whether a device has a tree of ours."""
        return self.our_root(ifindex) is not None

    def classes(self, ifindex: int) -> list[HtbClass]:
        """The classes of our tree on a device."""
        messages = self._route.dump(tc.dump_classes(ifindex))
        return [tc.read_class(one) for one in messages]

    def our_class(self, ifindex: int, minor: int) -> HtbClass | None:
        """One class of our tree on a device, None where it is not there."""
        try:
            return tc.read_class(self._route.get(tc.get_class(ifindex, minor)))
        except RequestRefused:
            return None

    def own_link(self, *, has_tree: bool) -> LinkSpec | None:
        """Our IFB, None where it is not there or not ours; `has_tree`: our tree is on it."""
        link = self.link(model_handles.IFB_INDEX)
        return kernel_redirect.read_own_link(link, has_tree=has_tree) if link is not None else None

    def link(self, ifindex: int) -> Link | None:
        """A device, None when it has gone."""
        try:
            return read_link(self._route.get(tc.get_link(ifindex)))
        except RequestRefused:
            return None

    def _add_link(self, found: Inventory, qdiscs: Iterable[Qdisc]) -> None:
        """Our IFB, or what stands in its place by index or by name."""
        link = self.link(model_handles.IFB_INDEX)
        if link is not None:
            on_it = [one for one in qdiscs if one.ifindex == link.ifindex]
            has_tree, is_hooked = (
                any(map(is_our_root, on_it)),
                any(one.parent == netlink.CLSACT for one in on_it),
            )
            own = kernel_redirect.read_own_link(link, has_tree=has_tree, is_hooked=is_hooked)
            if own is not None:
                found.specs[LinkKey(model_handles.IFB_INDEX)] = own
                return
        try:
            link = link or read_link(self._route.get(tc.get_link(0, model_handles.IFB_NAME)))
        except RequestRefused:
            return
        found.foreign_ifb = f"there is a device {link.name} (index {link.ifindex})"

    def _add_tree(self, found: Inventory, root: Qdisc, qdiscs: Iterable[Qdisc]) -> None:
        ifindex = root.ifindex
        link = self.link(ifindex)
        if link is None:
            return
        found.links[ifindex] = link
        found.direct_packets[ifindex] = tc.read_direct_packets(root.options)
        found.specs[RootKey(ifindex)] = tc.read_our_root(root)
        for one in self.classes(ifindex):
            found.specs[ClassKey(ifindex, one.minor)] = one.spec
        major = model_handles.kind_on(ifindex).major
        for qdisc in qdiscs:
            minor = model_handles.minor_of(qdisc.parent)
            is_leafs = qdisc.ifindex == ifindex and model_handles.major_of(qdisc.parent) == major
            if is_leafs and ClassKey(ifindex, minor) in found.specs and minor not in model_handles.INNER:
                found.specs[QueueKey(ifindex, minor)] = leaf_qdiscs.read(qdisc.kind, qdisc.options)
        minors = [key.minor for key in found.specs if isinstance(key, ClassKey) and key.ifindex == ifindex]
        found.specs.update(self._filters(ifindex, minors))

    def _filters(self, ifindex: int, minors: Iterable[int]) -> dict[Key, Spec]:
        """Whatever may send packets elsewhere in our tree: the first of each preference, with how many follow.

        A filter on a leaf does nothing, but with a preference of ours it shows among ours: u32 lists what all places
        in a tree have with one preference in each of them. Then the leaves are looked at too.
        """
        found = self._filters_on(ifindex, FILTERED)
        if any(spec.more for spec in found.values()):
            found |= self._filters_on(ifindex, [minor for minor in minors if minor not in FILTERED])
        return dict(found)

    def _filters_on(self, ifindex: int, minors: Iterable[int]) -> dict[Key, FilterSpec]:
        found: dict[Key, FilterSpec] = {}
        tables: dict[FilterKey, list[Message]] = {}
        for minor in minors:
            for message in self._route.dump(tc.dump_filters(ifindex, model_handles.class_id(minor, ifindex))):
                chain, preference = tc.filter_chain(message), tc.filter_preference(message)
                key = FilterKey(ifindex, preference, minor=minor, chain=chain)
                spec, met = tc.read_filter(message), found.get(key)
                if tc.is_hash_table(message):
                    tables.setdefault(key, []).append(message)
                elif spec is not None and met is not None:
                    found[key] = replace(met, more=met.more + 1)
                elif spec is not None:
                    found[key] = spec
        for key, met_there in tables.items():
            protocol = tc.filter_protocol(met_there[0])
            handles = [tc.filter_handle(one) for one in met_there]
            told = findings.with_tables(key, found.get(key), protocol, handles)
            if told is not None:
                found[key] = told
        return found

    def filter_messages(self, ifindex: int) -> list[Message]:
        """The raw messages of the filters on our root and our inner classes."""
        places = [model_handles.class_id(minor, ifindex) for minor in FILTERED]
        return [one for place in places for one in self._route.dump(tc.dump_filters(ifindex, place))]


def is_our_root(qdisc: Qdisc) -> bool:
    """Whether it is the root of a tree of ours."""
    ours = model_handles.kind_on(qdisc.ifindex).root
    return (qdisc.kind, qdisc.handle, qdisc.parent) == ("htb", ours, model_handles.PARENT_ROOT)


def _foreign_roots(qdiscs: Iterable[Qdisc]) -> dict[int, Root]:
    """The roots that are not ours, with what somebody put below them."""
    found: dict[int, Qdisc] = {}
    below: dict[int, list[Child]] = {}
    defaults: dict[int, set[str]] = {}
    hooked = set[int]()
    for one in qdiscs:
        if one.parent == model_handles.PARENT_ROOT:
            found[one.ifindex] = one
        elif one.parent == netlink.CLSACT and one.kind == "clsact":
            hooked.add(one.ifindex)
        elif one.handle == 0:
            defaults.setdefault(one.ifindex, set()).add(one.kind)
        else:
            child = Child(parent=one.parent, kind=one.kind, handle=one.handle, options=one.options)
            below.setdefault(one.ifindex, []).append(child)
    return {
        ifindex: Root(
            kind=one.kind,
            handle=one.handle,
            options=one.options,
            children=tuple(below.get(ifindex, ())),
            default_kinds=frozenset(defaults.get(ifindex, ())),
            has_filters=ifindex in hooked,
            default_minor=tc.read_default_minor(one.options) if one.kind == "htb" and one.options else None,
        )
        for ifindex, one in found.items()
        if not is_our_root(one)
    }
