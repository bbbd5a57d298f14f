"""A cheap answer to "did anybody touch what is ours?": the configuration of our objects as bytes, without counters.

Cheaper still are `Auditor.with_table` and `has_tops`, which read nothing of what is in the trees. They are enough
for a while where the kernel has said of no change in a tree.

Compared are: the root of each device watched, every class with its parameters, its queue with its own, the filters,
and the generation number of nftables. Of what the fast loop moves (`moves`) only that it is in its range. When only
the number has moved (kube-proxy writes its own tables all day), our own table is read and compared.

What is in the kernel now, from what was there before and two fingerprints: only what differs is read.

A whole inventory of 500 workloads takes several times as long as a fingerprint, which has looked at every object too.
After a write of our own just what was written is looked at, as long as nobody else has written.

Whether anybody touched what is ours since it was last looked at, as cheaply as that can be told.
"""

from __future__ import annotations

import errno
import math
import struct
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from netqos.linux import netlink
from netqos.linux.netlink import Channel, Message, RequestRefused, attributes
from netqos_tc.htb import classids
from netqos_tc.htb.adjustable import Steered
from netqos_tc.kernel import leaf_qdiscs, tc
from netqos_tc.kernel.monitor import Surroundings
from netqos_tc.kernel.nft_reader import Reading
from netqos_tc.kernel.reader import Inventory, Reader, is_our_root
from netqos_tc.kernel.tc import Qdisc
from netqos_tc.model import handles
from netqos_tc.model.keys import ClassKey, ElementKey, Key, LinkKey, QueueKey, RedirectKey, RulesKey, SetKey
from netqos_tc.model.specs import ClassSpec, LinkSpec, Spec

_ID: Final = slice(4, 20)  # device, handle, parent and queue's handle in struct tcmsg
_KIND: Final = slice(20, 28)
_HTB: Final = netlink.string(1, "htb")
_OPTIONS_AT: Final = 28
_PLACE_AT: Final = 4
_DEVICE: Final = slice(4, 8)
_HANDLE: Final = slice(8, 12)
_DEVICE_HANDLE: Final = slice(4, 12)
_PARENT: Final = slice(12, 16)
_MOVED: Final = frozenset(
    struct.pack("=I", kind.class_id(minor))
    for kind in (handles.KINDS.tx, handles.KINDS.rx)
    for minor in handles.INNER
)
_LENGTH: Final = struct.Struct("=H")
_PLACE: Final = struct.Struct("=iII")  # device, handle, parent in struct tcmsg
_ABSENT: Final = (errno.ENOENT, errno.ENODEV)
"""What the kernel says of a class, or of the queue of one, that is not there."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Top:
    """What a device has at its root (None: nothing that the kernel shows), and how our own device stands itself.

    `refused` is the errno where the device is gone.
    """

    root: tuple[object, ...] | None = None
    link: LinkSpec | None = None
    refused: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class Fingerprint:
    """What is compared. `table` is what is in our nft table, `generation` the number of the ruleset.

    `moved` are the classes that the fast loop may move, by device and minor; `classes` and `queues` all others, and
    what is in them, as bytes by their places. `others`, which are not compared, are all other qdiscs of the node.
    """

    ifindexes: frozenset[int]
    tops: Mapping[int, _Top]
    filters: tuple[object, ...]
    generation: int
    table: Mapping[Key, Spec]
    moved: Mapping[int, Mapping[int, ClassSpec]]
    classes: Mapping[bytes, bytes]
    queues: Mapping[bytes, bytes]
    others: Sequence[Message]

    def is_alike(self, last: Fingerprint) -> bool:
        """Whether what is not in the trees is as it was."""
        return (self.ifindexes, self.tops, self.filters, self.moved.keys()) == (
            last.ifindexes,
            last.tops,
            last.filters,
            last.moved.keys(),
        )

    def is_same_as(self, last: Fingerprint, steered: Mapping[int, Steered]) -> bool:
        """Whether nothing of ours differs but what is in the loop's range; the generation number alone says nothing."""
        if not self.is_alike(last) or self.table != last.table:
            return False
        if self.classes != last.classes or self.queues != last.queues:
            return False
        return all(
            met == last.moved[ifindex] or (ifindex in steered and steered[ifindex].may_leave(met))
            for ifindex, met in self.moved.items()
        )


class Auditor:
    """Takes fingerprints through the channels of one namespace."""

    def __init__(self, route: Channel, reader: Reader) -> None:
        """Both stay the caller's."""
        self._route = route
        self._reader = reader

    def take(self, devices: frozenset[int]) -> Fingerprint:
        """The fingerprint of the trees on some devices and of our table."""
        generation = self._reader.table.generation()
        return self._all(devices, generation, self._reader.table.specs())

    def with_table(self, last: Fingerprint) -> Fingerprint:
        """The same with our table as it is now; that is read only if the ruleset has changed."""
        generation = self._reader.table.generation()
        if generation == last.generation:
            return last
        return replace(last, generation=generation, table=self._reader.table.specs())

    def has_tops(self, last: Fingerprint) -> bool:
        """Whether each root and our own device are as in `last`; what is in the trees is not looked at."""
        return all(self._top(ifindex) == top for ifindex, top in last.tops.items())

    def refresh(self, last: Fingerprint, devices: frozenset[int]) -> Fingerprint:
        """A new fingerprint; the table is read only if the ruleset has changed since `last`."""
        last = self.with_table(last)
        return self._all(devices, last.generation, last.table)

    def again(
        self, last: Fingerprint, keys: Collection[Key], *, commits: int, moved: Collection[int]
    ) -> Fingerprint | None:
        """The same with some objects of workloads, and the qdiscs of the `moved` devices, as they are now.

        Just these are asked for. None where others have changed the ruleset meanwhile (we have `commits` times) or a
        root or our device.
        """
        leaves = {(key.ifindex, key.minor) for key in keys if isinstance(key, ClassKey | QueueKey)}
        classes, queues = dict(last.classes), dict(last.queues)
        for ifindex, minor in leaves:
            handle = struct.pack("=iI", ifindex, handles.class_id(minor, ifindex))
            _put(classes, handle, self._route.seek(tc.get_class(ifindex, minor), *_ABSENT), _config)
            at = tc.get_qdisc_at(ifindex, handles.class_id(minor, ifindex))
            _put(queues, handle, self._route.seek(at, *_ABSENT), _queue)
        inside = [key for key in keys if isinstance(key, ElementKey | SetKey | RulesKey)]
        table = self._reader.table.again(last.table, inside) if inside else last.table
        led = {key.ifindex for key in keys if isinstance(key, RedirectKey)}
        others = self._others(last.others, led.union(moved))
        generation = self._reader.table.generation()
        if generation != last.generation + commits or not self.has_tops(last):
            return None
        return replace(
            last, classes=classes, queues=queues, table=table, others=others, generation=generation
        )

    def _others(self, last: Sequence[Message], moved: Collection[int]) -> Sequence[Message]:
        """The qdiscs beside our trees; of devices that moved what is at the root and at the hooks is asked for."""
        if not moved:
            return last
        places = [(ifindex, parent) for ifindex in moved for parent in (handles.PARENT_ROOT, netlink.CLSACT)]
        found = [self._route.seek(tc.get_qdisc_at(ifindex, parent), *_ABSENT) for ifindex, parent in places]
        kept = [one for one in last if _PLACE.unpack_from(one.body, _PLACE_AT)[0] not in moved]
        return [*kept, *(one for one in found if one is not None)]

    def _all(self, devices: frozenset[int], generation: int, table: Mapping[Key, Spec]) -> Fingerprint:
        """Each device by itself, then the queues of the leaves; a dump of qdiscs is always one of all devices."""
        moved: dict[int, Mapping[int, ClassSpec]] = {}
        classes: dict[bytes, bytes] = {}
        tops = {ifindex: self._top(ifindex) for ifindex in sorted(devices)}
        rooted = [ifindex for ifindex, top in tops.items() if top.root is not None]
        filters = tuple(self._tree(ifindex, moved, classes) for ifindex in rooted)
        queues: dict[bytes, bytes] = {}
        others = []
        majors = {ifindex: handles.kind_on(ifindex).major for ifindex in devices}
        for message in self._route.dump(tc.dump_qdiscs()):
            body = message.body
            ifindex, _handle, parent = _PLACE.unpack_from(body, _PLACE_AT)
            if majors.get(ifindex) == parent >> 16:
                queues[body[_DEVICE] + body[_PARENT]] = _queue(body)
            else:
                others.append(message)
        return Fingerprint(
            ifindexes=devices,
            generation=generation,
            tops=tops,
            filters=filters,
            moved=moved,
            classes=classes,
            queues=queues,
            others=others,
            table=table,
        )

    def _top(self, ifindex: int) -> _Top:
        try:
            found = self._route.find(tc.get_root_of(ifindex))
        except RequestRefused as problem:
            return _Top(refused=problem.refused.code)
        if found is None:
            return _Top()
        root = tc.read_qdisc(found)
        is_ifb = ifindex == handles.IFB_INDEX
        link = self._reader.own_link(has_tree=is_our_root(root)) if is_ifb else None
        return _Top(root=_identity(root), link=link)

    def _tree(
        self, ifindex: int, moved: dict[int, Mapping[int, ClassSpec]], fixed: dict[bytes, bytes]
    ) -> object:
        """The filters of a device; its classes go to `moved` and `fixed`."""
        try:
            filters = [
                (
                    tc.filter_chain(message),
                    tc.filter_preference(message),
                    tc.read_filter(message),
                )
                for message in self._reader.filter_messages(ifindex)
            ]
            classes = self._route.dump(tc.dump_classes(ifindex))
        except RequestRefused as problem:
            return problem.refused.code
        found = [tc.read_class(one) for one in classes if one.body[_HANDLE] in _MOVED]
        moved[ifindex] = {one.minor: one.spec for one in found}
        for one in classes:
            if one.body[_HANDLE] not in _MOVED:
                fixed[one.body[_DEVICE_HANDLE]] = _config(one.body)
        return tuple(filters)


def _put(kept: dict[bytes, bytes], place: bytes, met: Message | None, read: Callable[[bytes], bytes]) -> None:
    if met is None:
        kept.pop(place, None)
    else:
        kept[place] = read(met.body)


def _identity(root: Qdisc) -> tuple[object, ...]:
    """A root without its counters."""
    return root.kind, root.handle, tc.read_our_root(root) if root.kind == "htb" else None


def _queue(body: bytes) -> bytes:
    """A qdisc without its counters: where it is, its kind and its options."""
    end = _KIND.start
    for _ in range(2):
        end += (_LENGTH.unpack_from(body, end)[0] + 3) & ~3
    return body[_PLACE_AT:end]


def _config(body: bytes) -> bytes:
    """A class without its counters."""
    if body[_KIND] != _HTB:
        return body[_ID]
    return body[_ID] + netlink.attribute_at(body, _OPTIONS_AT)


WHOLE_AUDIT_S: Final = 10.0
"""How long the kernel's word is taken that nobody changed anything in a tree, before everything is compared again."""

_RENEWAL_PLACE: Final = struct.Struct("=iIII")  # device, handle, parent and queue's handle in struct tcmsg


class Looker:
    """Looks at all that is ours, and remembers what it has seen.

    `compared_s` is the monotonic time when everything was last compared with the kernel, or read.
    """

    def __init__(self, reader: Reader, auditor: Auditor, surroundings: Surroundings) -> None:
        """All stay the caller's."""
        self._reader = reader
        self._auditor = auditor
        self._surroundings = surroundings
        self.compared_s = -math.inf
        self._qdiscs = Reading(tc.read_qdisc)
        self._last: tuple[Fingerprint, Inventory] | None = None
        self._written: tuple[Collection[Key], int] | None = None

    def look(self, devices: frozenset[int], now_s: float) -> tuple[Fingerprint, Inventory]:
        """An inventory, and a fingerprint that was taken before it."""
        now = self.after_writing(devices, now_s)
        self._surroundings.take_touched()  # whatever was touched up to now is seen
        self.compared_s = now_s if now is None else self.compared_s
        if self._last is None:
            return self._auditor.take(devices), self._reader.inventory()
        before, last = self._last
        now = now or self._auditor.refresh(before, devices)
        found = renewed(self._reader, last, before, now, qdiscs=self._qdiscs.all(now.others))
        return now, self._reader.inventory() if found is None else found

    def keep(self, fingerprint: Fingerprint, found: Inventory) -> None:
        """Look only for what differs from this the next time."""
        self._last, self._written, self._surroundings.moved = (fingerprint, found), ((), 0), set()

    def wrote(self, keys: Collection[Key] | None, *, commits: int) -> None:
        """What we have written since, with so many transactions of nftables.

        Only what is workloads': leaves and their queues, redirects, and that in the table. None: more than that, or
        some of it failed.
        """
        self._written = None if keys is None else (keys, commits)

    def after_writing(self, devices: frozenset[int], now_s: float) -> Fingerprint | None:
        """The fingerprint of now, where all that may differ is what we wrote, or is at devices without a tree.

        None where that is not known.
        """
        moved = self._surroundings.moved
        if self._written is None or self._last is None or moved is None:
            return None
        keys, commits = self._written
        is_fresh = now_s - self.compared_s < WHOLE_AUDIT_S
        is_about_it = self._last[0].ifindexes == devices and moved.isdisjoint(devices)
        if not is_fresh or not is_about_it or not (keys or moved):
            return None
        found = self._auditor.again(self._last[0], keys, commits=commits, moved=moved)
        return found if self._surroundings.is_untouched(devices) else None


def renewed(
    reader: Reader, last: Inventory, before: Fingerprint, now: Fingerprint, *, qdiscs: Sequence[Qdisc]
) -> Inventory | None:
    """The inventory at `now`; `last` is that at `before`. None where all has to be read: more than classes, queues and
    the table differs, or filters are as we never make them. `qdiscs` are those of `now` that are in none of our trees.
    """
    if not now.is_alike(before) or last.has_more:
        return None
    found = Inventory(specs=dict(last.specs), table=now.table, names=last.names)
    if not (
        _renew_places(reader, found, last, qdiscs)
        and _renew_classes(found.specs, before, now)
        and _renew_moved(found.specs, before, now)
    ):
        return None
    _renew_queues(found.specs, before, now)
    if now.table is not last.table:
        for key in last.table.keys() - now.table.keys():
            del found.specs[key]
        found.specs.update(now.table)
        found.names = classids.names_of(now.table)
    return found


def _renew_places(reader: Reader, found: Inventory, last: Inventory, qdiscs: Sequence[Qdisc]) -> bool:
    """Devices, hooks and roots; False where our trees are on other devices than before."""
    found.specs.pop(LinkKey(handles.IFB_INDEX), None)
    for ifindex in last.hooks:
        found.specs.pop(RedirectKey(ifindex), None)
    reader.add_places(found, qdiscs)
    for root in filter(is_our_root, qdiscs):
        link = reader.link(root.ifindex)
        if link is not None:
            found.links[root.ifindex] = link
            found.direct_packets[root.ifindex] = tc.read_direct_packets(root.options)
    return found.links.keys() == last.links.keys() and found.foreign_ifb == last.foreign_ifb


def _renew_classes(specs: dict[Key, Spec], before: Fingerprint, now: Fingerprint) -> bool:
    """False where a class with a number of ours is none of HTB."""
    known = before.classes
    for place in known.keys() - now.classes.keys():
        specs.pop(_class_key(known[place]), None)
    for place, config in now.classes.items():
        if known.get(place) == config:
            continue
        ifindex, handle, parent, _queue = _RENEWAL_PLACE.unpack_from(config)
        if len(config) == _RENEWAL_PLACE.size:
            return False
        options = config[_RENEWAL_PLACE.size + 4 :]
        parent = handles.kind_on(ifindex).root if parent == handles.PARENT_ROOT else parent
        minor = handles.minor_of(handle)
        specs[ClassKey(ifindex, minor)] = tc.read_htb_options(options, parent=parent, minor=minor)
    return True


def _renew_moved(specs: dict[Key, Spec], before: Fingerprint, now: Fingerprint) -> bool:
    """What the fast loop moves; False where one of them went or came."""
    for ifindex, met in now.moved.items():
        if met.keys() != before.moved[ifindex].keys():
            return False
        for minor, spec in met.items():
            specs[ClassKey(ifindex, minor)] = spec
    return True


def _renew_queues(specs: dict[Key, Spec], before: Fingerprint, now: Fingerprint) -> None:
    known = before.queues
    for place in known.keys() - now.queues.keys():
        specs.pop(_queue_key(known[place]), None)
    for place, config in now.queues.items():
        if known.get(place) == config:
            continue
        key = _queue_key(config)
        if ClassKey(*key[:2]) in specs and key.minor not in handles.INNER:
            parts = attributes(config, _RENEWAL_PLACE.size)
            kind = parts.get(netlink.KIND, b"").rstrip(b"\0").decode(errors="replace")
            specs[key] = leaf_qdiscs.read(kind, bytes(parts.get(netlink.OPTIONS, b"")))


def _class_key(config: bytes) -> ClassKey:
    ifindex, handle, _parent, _queue = _RENEWAL_PLACE.unpack_from(config)
    return ClassKey(ifindex, handles.minor_of(handle))


def _queue_key(config: bytes) -> QueueKey:
    ifindex, _handle, parent, _info = _RENEWAL_PLACE.unpack_from(config)
    return QueueKey(ifindex, handles.minor_of(parent))


class Vigil:
    """Remembers how all was. `last` is None after a write: then only `Looker` may know what is there."""

    def __init__(self, auditor: Auditor, looker: Looker, surroundings: Surroundings) -> None:
        """All stay the caller's."""
        self._auditor = auditor
        self._looker = looker
        self._surroundings = surroundings
        self._audited_s = -math.inf
        self.last: Fingerprint | None = None

    def is_kept(
        self,
        devices: frozenset[int],
        steered: Mapping[int, Steered],
        *,
        monotonic: Callable[[], float],
        renew: Callable[[], None],
    ) -> bool:
        """Whether all on these devices is as it was; what the loop moves does not count.

        Before everything is compared `renew` puts right what is kept beside the kernel.
        """
        last = self.last or self._looker.after_writing(devices, monotonic())
        if last is None or last.ifindexes != devices:
            return False
        standing = self._standing(last, monotonic())
        if standing is None:
            # until all was found the same, whatever interrupts that
            self._audited_s = self._looker.compared_s = -math.inf
            renew()
            new = self._auditor.refresh(last, devices)
            if not new.is_same_as(last, steered):
                return False
            standing, self._audited_s = new, monotonic()
            self._looker.compared_s = self._audited_s
        self.last = standing
        return True

    def _standing(self, last: Fingerprint, now_s: float) -> Fingerprint | None:
        """The fingerprint of now, where the last is fresh, no tree was told to have changed, and our table has not.

        A root may come and go with the state of its device, and then only the device is told of.
        """
        touched, has_link_news = self._surroundings.take_touched(), self._surroundings.take_link_news()
        is_fresh = now_s - self._audited_s < WHOLE_AUDIT_S
        is_told = touched is not None and touched.isdisjoint(last.ifindexes)
        if not (is_fresh and is_told) or (has_link_news and not self._auditor.has_tops(last)):
            return None
        now = self._auditor.with_table(last)
        return now if now is last or now.table == last.table else None
