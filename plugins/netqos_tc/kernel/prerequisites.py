"""Check in the kernel for the objects that an operation depends on and that its plan does not create.

The kernel does not check: HTB silently turns a class with a missing parent into a root class, outside the total and
every level, and a map element may name a class that does not exist.
"""

from __future__ import annotations

from typing import Final

from netqos_tc.classifier import rules as pod_rules
from netqos_tc.kernel.reader import Reader
from netqos_tc.model import describe
from netqos_tc.model.keys import (
    ClassKey,
    EdgeKey,
    ElementKey,
    Key,
    LinkKey,
    RootKey,
    RulesKey,
    SetKey,
    TableKey,
)

_MAX_SINGLE_READS: Final = 16
"""After this many classes were read one by one, the whole tree is dumped."""


class Prerequisites:
    """Checks the prerequisites of one plan. Classes, sets and the table are read on first use, and once only."""

    def __init__(self, reader: Reader) -> None:
        """Read through `reader`."""
        self._reader = reader
        self._minors: dict[int, frozenset[int]] = {}
        self._classes: dict[ClassKey, bool] = {}
        self._has_table: bool | None = None
        self._sets: frozenset[SetKey] | None = None

    async def exists(self, key: Key) -> bool:
        """Check whether an object that others depend on exists."""
        match key:
            case RootKey(ifindex):
                return await self._reader.has_managed_root(ifindex)
            case ClassKey():
                return await self._has_class(key)
            case TableKey():
                if self._has_table is None:
                    self._has_table = await self._reader.table.has_table()
                return self._has_table
            case LinkKey(ifindex):
                has_tree = await self._reader.has_managed_root(ifindex)
                return await self._reader.own_link(has_tree=has_tree) is not None
            case SetKey():
                if self._sets is None:
                    self._sets = await self._reader.table.sets()
                return key in self._sets
            case _:
                raise TypeError(f"no object depends on {key}")

    async def refers_to(self, key: ElementKey | RulesKey, minor: int) -> bool:
        """Check whether an element or a pod's rules still classify packets into a class."""
        if isinstance(key, RulesKey):
            rules = (await self._reader.table.rules()).get(key)
            return rules is not None and minor in {target for _item, target in pod_rules.classes(rules)}
        element = (await self._reader.table.elements(key.map)).get(key)
        return element is not None and element.minor == minor

    async def describe(self, key: Key) -> str:
        """Name an object for an error message."""
        if isinstance(key, TableKey | EdgeKey | ElementKey | SetKey | RulesKey):
            return describe.subject(key, describe.Names())
        link = await self._reader.link(key.ifindex)
        return describe.subject(key, describe.Names(devices={} if link is None else {key.ifindex: link.name}))

    async def _has_class(self, key: ClassKey) -> bool:
        reader = self._reader
        ifindex = key.ifindex
        if ifindex not in self._minors and len(self._classes) >= _MAX_SINGLE_READS:
            classes = await reader.classes(ifindex) if await reader.has_managed_root(ifindex) else []
            self._minors[ifindex] = frozenset(htb_class.minor for htb_class in classes)
        if ifindex in self._minors:
            return key.minor in self._minors[ifindex]
        if key not in self._classes:
            has_root = await reader.has_managed_root(ifindex)
            self._classes[key] = has_root and await reader.htb_class(ifindex, key.minor) is not None
        return self._classes[key]
