"""What is in the kernel now, from what was there before and two fingerprints: only what differs is read.

A whole inventory of 500 workloads takes several times as long as a fingerprint, which has looked at every object too.
After a write of our own just what was written is looked at, as long as nobody else has written.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Collection, Sequence
from typing import Final

from netqos_tc import answers, numbers, queues, register, uapi
from netqos_tc.answers import Qdisc
from netqos_tc.audit import Auditor, Fingerprint
from netqos_tc.inventory import Inventory
from netqos_tc.keys import (
    ClassKey,
    Key,
    LinkKey,
    QueueKey,
    RedirectKey,
)
from netqos_tc.netmsg import attributes
from netqos_tc.reader import Reader, is_our_root
from netqos_tc.reading import Reading
from netqos_tc.spec import Spec
from netqos_tc.surroundings import Surroundings

WHOLE_AUDIT_S: Final = 10.0
"""How long the kernel's word is taken that nobody changed anything in a tree, before everything is compared again."""

_PLACE: Final = struct.Struct("=iIII")  # device, handle, parent and queue's handle in struct tcmsg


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
        self._qdiscs = Reading(answers.read_qdisc)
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
        found.names = register.names_again(last.owners(), last.table, now.table)
    return found


def _renew_places(reader: Reader, found: Inventory, last: Inventory, qdiscs: Sequence[Qdisc]) -> bool:
    """Devices, hooks and roots; False where our trees are on other devices than before."""
    found.specs.pop(LinkKey(numbers.IFB_INDEX), None)
    for ifindex in last.hooks:
        found.specs.pop(RedirectKey(ifindex), None)
    reader.add_places(found, qdiscs)
    for root in filter(is_our_root, qdiscs):
        link = reader.link(root.ifindex)
        if link is not None:
            found.links[root.ifindex] = link
            found.direct_packets[root.ifindex] = answers.read_direct_packets(root.options)
    return found.links.keys() == last.links.keys() and found.foreign_ifb == last.foreign_ifb


def _renew_classes(specs: dict[Key, Spec], before: Fingerprint, now: Fingerprint) -> bool:
    """False where a class with a number of ours is none of HTB."""
    known = before.classes
    for place in known.keys() - now.classes.keys():
        specs.pop(_class_key(known[place]), None)
    for place, config in now.classes.items():
        if known.get(place) == config:
            continue
        ifindex, handle, parent, _queue = _PLACE.unpack_from(config)
        if len(config) == _PLACE.size:
            return False
        options = config[_PLACE.size + 4 :]
        parent = numbers.kind_on(ifindex).root if parent == numbers.PARENT_ROOT else parent
        minor = numbers.minor_of(handle)
        specs[ClassKey(ifindex, minor)] = answers.read_htb_options(options, parent=parent, minor=minor)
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
        if ClassKey(*key[:2]) in specs and key.minor not in numbers.INNER:
            parts = attributes(config, _PLACE.size)
            kind = parts.get(uapi.KIND, b"").rstrip(b"\0").decode(errors="replace")
            specs[key] = queues.read(kind, bytes(parts.get(uapi.OPTIONS, b"")))


def _class_key(config: bytes) -> ClassKey:
    ifindex, handle, _parent, _queue = _PLACE.unpack_from(config)
    return ClassKey(ifindex, numbers.minor_of(handle))


def _queue_key(config: bytes) -> QueueKey:
    ifindex, _handle, parent, _info = _PLACE.unpack_from(config)
    return QueueKey(ifindex, numbers.minor_of(parent))
