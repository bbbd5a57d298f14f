"""A cheap answer to "did anybody touch what is ours?": the configuration of our objects as bytes, without counters.

Cheaper still are `Auditor.with_table` and `has_tops`, which read nothing of what is in the trees. They are enough
for a while where the kernel has said of no change in a tree.

Compared are: the root of each device watched, every class with its parameters, its queue with its own, the filters,
and the generation number of nftables. Of what the fast loop moves (`moves`) only that it is in its range. When only
the number has moved (kube-proxy writes its own tables all day), our own table is read and compared.
"""

from __future__ import annotations

import errno
import struct
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final

from netqos_tc import answers, netmsg, numbers, uapi, wire
from netqos_tc.answers import Qdisc
from netqos_tc.keys import ClassKey, ElementKey, Key, QueueKey, RedirectKey, RulesKey, SetKey
from netqos_tc.moves import Steered
from netqos_tc.netlink import Channel, RequestRefused
from netqos_tc.netmsg import Message
from netqos_tc.reader import Reader, is_our_root
from netqos_tc.spec import ClassSpec, LinkSpec, Spec

_ID: Final = slice(4, 20)  # device, handle, parent and queue's handle in struct tcmsg
_KIND: Final = slice(20, 28)
_HTB: Final = netmsg.string(1, "htb")
_OPTIONS_AT: Final = 28
_PLACE_AT: Final = 4
_DEVICE: Final = slice(4, 8)
_HANDLE: Final = slice(8, 12)
_DEVICE_HANDLE: Final = slice(4, 12)
_PARENT: Final = slice(12, 16)
_MOVED: Final = frozenset(
    struct.pack("=I", kind.class_id(minor))
    for kind in (numbers.KINDS.tx, numbers.KINDS.rx)
    for minor in numbers.INNER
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
            handle = struct.pack("=iI", ifindex, numbers.class_id(minor, ifindex))
            _put(classes, handle, self._route.seek(wire.get_class(ifindex, minor), *_ABSENT), _config)
            at = wire.get_qdisc_at(ifindex, numbers.class_id(minor, ifindex))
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
        places = [(ifindex, parent) for ifindex in moved for parent in (numbers.PARENT_ROOT, uapi.CLSACT)]
        found = [self._route.seek(wire.get_qdisc_at(ifindex, parent), *_ABSENT) for ifindex, parent in places]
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
        majors = {ifindex: numbers.kind_on(ifindex).major for ifindex in devices}
        for message in self._route.dump(wire.dump_qdiscs()):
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
            found = self._route.find(wire.get_root_of(ifindex))
        except RequestRefused as problem:
            return _Top(refused=problem.refused.code)
        if found is None:
            return _Top()
        root = answers.read_qdisc(found)
        is_ifb = ifindex == numbers.IFB_INDEX
        link = self._reader.own_link(has_tree=is_our_root(root)) if is_ifb else None
        return _Top(root=_identity(root), link=link)

    def _tree(
        self, ifindex: int, moved: dict[int, Mapping[int, ClassSpec]], fixed: dict[bytes, bytes]
    ) -> object:
        """The filters of a device; its classes go to `moved` and `fixed`."""
        try:
            filters = [
                (
                    answers.filter_chain(message),
                    answers.filter_preference(message),
                    answers.read_filter(message),
                )
                for message in self._reader.filter_messages(ifindex)
            ]
            classes = self._route.dump(wire.dump_classes(ifindex))
        except RequestRefused as problem:
            return problem.refused.code
        found = [answers.read_class(one) for one in classes if one.body[_HANDLE] in _MOVED]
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
    return root.kind, root.handle, answers.read_our_root(root) if root.kind == "htb" else None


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
    return body[_ID] + netmsg.attribute_at(body, _OPTIONS_AT)
