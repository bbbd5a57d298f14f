"""Reads which rules of others set packets' priority. Decides nothing.

It looks again when the ruleset has changed, and never takes more than a hundredth of the time: kube-proxy has ten
thousand rules and changes some of them all day. iptables-legacy has no generation number, so its tables are polled.

Tables of others in nftables: what of their rules sets packets' priority, from the kernel's messages. Pure.

Layouts are those of include/uapi/linux/netfilter/nf_tables.h and xt_CLASSIFY.h. Most rules are passed over by a search
for the bytes that such a rule must have, so that of ten thousand of kube-proxy none is taken apart.
"""

from __future__ import annotations

import contextlib
import math
import shlex
import struct
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from netqos.errors import Retryable
from netqos.linux import netlink
from netqos.linux.netlink import Channel, Message, Request, RequestRefused, attributes, each_attribute, string
from netqos_tc.diagnostics import iptables_legacy
from netqos_tc.model import handles
from netqos_tc.model.specs import Rewrite
from netqos_tc.plan import koordlet, priority_rules

INET: Final = 1
_SUBSYSTEM: Final = 10 << 8
_GETTABLE: Final = _SUBSYSTEM | 1
_GETCHAIN: Final = _SUBSYSTEM | 4
_GETRULE: Final = _SUBSYSTEM | 7
_GETSET: Final = _SUBSYSTEM | 10
_GETSETELEM: Final = _SUBSYSTEM | 13
_GENMSG: Final = struct.Struct("=BBH")
_DORMANT: Final = 1
_DYNAMIC: Final = 0x20
"""NFT_SET_EVAL: packets themselves may change its elements."""

_PRIORITY: Final = 2  # NFT_META_PRIORITY
_SETS_PRIORITY: Final = (
    b"meta\0\0\0\0"
    + struct.pack("=HHHH", 20, 2, 8, 2)
    + struct.pack(">I", _PRIORITY)
    + struct.pack("=HH", 8, 3)
)
"""The end of NFTA_EXPR_NAME, NFTA_EXPR_DATA with NFTA_META_KEY, and the head of NFTA_META_SREG.

In the order of nft_expr_dump() and nft_meta_set_dump().
"""

_CLASSIFY: Final = b"CLASSIFY\0"
_READS_ONLY: Final = frozenset(
    {"cmp", "range", "counter", "limit", "quota", "log", "last", "match", "connlimit"}
)
"""Expressions that leave all registers as they are."""

_VERDICT: Final = 0  # NFT_REG_VERDICT

Value = int | str | None
"""A priority, the name of a map that has it, or None where it is worked out for each packet."""


@dataclass(frozen=True, slots=True)
class ForeignTable:
    """A table by its family's number and its name."""

    family: int
    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignChain:
    """A chain; `hook` None: packets meet it only by a jump. `devices` of the families that hook on devices."""

    name: str
    hook: int | None = None
    priority: int = 0
    devices: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Setter:
    """A rule that sets the priority, with each value that it sets."""

    chain: str
    handle: int
    values: tuple[Value, ...]


def dump_tables() -> Request:
    """All tables of all families."""
    return Request(_GETTABLE, netlink.DUMP, _GENMSG.pack(0, 0, 0))


def dump_chains(table: ForeignTable) -> Request:
    """The chains of a table's family."""
    return Request(_GETCHAIN, netlink.DUMP, _GENMSG.pack(table.family, 0, 0))


def dump_rules(table: ForeignTable) -> Request:
    """The rules of a table."""
    return Request(_GETRULE, netlink.DUMP, _of(table))


def get_set(table: ForeignTable, name: str) -> Request:
    """A set or map; ENOENT where it is not there."""
    return Request(_GETSET, 0, _of(table) + string(2, name))


def dump_elements(table: ForeignTable, name: str) -> Request:
    """The elements of a set or map."""
    return Request(_GETSETELEM, netlink.DUMP, _of(table) + string(2, name))


def read_table(message: Message) -> ForeignTable | None:
    """A table, None for one that is switched off."""
    parts = attributes(message.body, _GENMSG.size)
    is_dormant = bool(_number(parts.get(2)) & _DORMANT)
    return None if is_dormant else ForeignTable(message.body[0], _text(parts[1]))


def read_chain(message: Message, table: ForeignTable) -> ForeignChain | None:
    """A chain, None for one of another table."""
    parts = attributes(message.body, _GENMSG.size)
    if _text(parts[1]) != table.name:
        return None
    hook = attributes(parts.get(4, b""))
    if 1 not in hook:
        return ForeignChain(name=_text(parts[3]))
    (priority,) = struct.unpack(">i", hook[2]) if 2 in hook else (0,)
    listed = [value for _kind, value in each_attribute(hook.get(4, b""))]
    devices = dict.fromkeys(map(_text, [*([hook[3]] if 3 in hook else []), *listed]))
    return ForeignChain(
        name=_text(parts[3]), hook=_number(hook[1]), priority=priority, devices=tuple(devices)
    )


def read_setter(message: Message) -> Setter | None:
    """A rule that sets the priority, None for any other."""
    if _SETS_PRIORITY not in message.body and _CLASSIFY not in message.body:
        return None
    parts = attributes(message.body, _GENMSG.size)
    values = tuple(_values(parts.get(4, b"")))
    (handle,) = struct.unpack(">Q", parts[3])
    return Setter(chain=_text(parts[2]), handle=handle, values=values) if values else None


def read_leads(message: Message) -> tuple[str, Iterator[str], Iterator[str]]:
    """A rule's chain, the chains to which it leads by itself, and the maps of verdicts that it asks."""
    parts = attributes(message.body, _GENMSG.size)
    found = list(_expressions(parts.get(4, b"")))
    jumps = (_jump(attributes(one.get(2, b""))) for name, one in found if name == "immediate")
    maps = (
        _text(one[1]) for name, one in found if name == "lookup" and 3 in one and _number(one[3]) == _VERDICT
    )
    return _text(parts[2]), filter(None, jumps), maps


def read_is_dynamic(message: Message) -> bool:
    """Whether packets themselves may change a map."""
    return bool(_number(attributes(message.body, _GENMSG.size).get(3)) & _DYNAMIC)


def read_data(message: Message) -> Iterator[int | str]:
    """What some elements of a map lead to: priorities, or chains."""
    for _kind, raw in each_attribute(attributes(message.body, _GENMSG.size).get(3, b"")):
        data = attributes(attributes(raw).get(2, b""))
        chain = _jump(data)
        if chain:
            yield chain
        elif len(data.get(1, b"")) == 4:
            yield int(struct.unpack("=I", data[1])[0])


def _values(expressions: bytes) -> Iterator[Value]:
    """What a rule sets the priority to, by where the register comes from out of which it is set."""
    held: dict[int, Value] = {}
    for name, one in _expressions(expressions):
        if name == "immediate" and 1 in attributes(one.get(2, b"")):
            data = attributes(one[2])[1]
            held[_number(one[1])] = struct.unpack("=I", data)[0] if len(data) == 4 else None
        elif name == "lookup":
            if 3 in one:
                held[_number(one[3])] = _text(one[1])
        elif name == "meta" and 3 in one:
            if _number(one[2]) == _PRIORITY:
                yield held.get(_number(one[3]))
        elif name == "target" and one.get(1) == _CLASSIFY:
            yield struct.unpack_from("=I", one[3])[0]
        elif name not in _READS_ONLY:
            held.clear()


def _expressions(raw: bytes) -> Iterator[tuple[str, Mapping[int, bytes]]]:
    """Each with its name and its own attributes."""
    for _kind, one in each_attribute(raw):
        parts = attributes(one)
        yield _text(parts[1]), attributes(parts.get(2, b""))


def _jump(data: Mapping[int, bytes]) -> str:
    """The chain of a verdict that leads to one, else ""."""
    return _text(attributes(data.get(2, b"")).get(2, b""))


def _of(table: ForeignTable) -> bytes:
    return _GENMSG.pack(table.family, 0, 0) + string(1, table.name)


def _number(value: bytes | None) -> int:
    return int(struct.unpack(">I", value)[0]) if value is not None else 0


def _text(value: bytes) -> str:
    return value.rstrip(b"\0").decode(errors="replace")


_REST: Final = 100
"""How many times as long as a look took nothing is looked at."""

_CHEAP_S: Final = 0.005
"""So little in each audit (0.6 s apart) is within that anyway."""

_LEGACY_POLL_S: Final = 5.0

_UNREADABLE: Final = (KeyError, ValueError, struct.error)
"""What messages of another form than is known here lead to; nothing of ours depends on them."""

_OURS: Final = ForeignTable(INET, handles.TABLE)


class Rewriters:
    """What was found at the last look."""

    def __init__(
        self, netfilter: Channel, legacy_readers: Sequence[iptables_legacy.MangleReader] = ()
    ) -> None:
        """The caller closes the channel; `close` closes the readers."""
        self._netfilter = netfilter
        self._generation: int | None = None
        self._next_s = -math.inf
        self._in_nftables: tuple[Rewrite, ...] = ()
        self._legacy_readers = legacy_readers
        self._next_legacy_s = -math.inf
        self._in_legacy: tuple[Rewrite, ...] = ()

    @property
    def found(self) -> tuple[Rewrite, ...]:
        """The rules of nftables, then those of iptables-legacy."""
        return self._in_nftables + self._in_legacy

    def close(self) -> None:
        """Close the readers of iptables-legacy."""
        for reader in self._legacy_readers:
            reader.close()

    @property
    def has_looked(self) -> bool:
        """Whether there was a look at all."""
        return self._generation is not None

    def look(self, generation: int, monotonic: Callable[[], float]) -> bool:
        """Whether others set priorities otherwise than at the last look; `generation` is the ruleset's of now.

        What changes under the look is looked at the next time.
        """
        before = self.found
        self._poll_nftables(generation, monotonic)
        self._poll_legacy(monotonic())
        return self.found != before

    def _poll_legacy(self, now_s: float) -> None:
        if now_s >= self._next_legacy_s:
            self._next_legacy_s = now_s + _LEGACY_POLL_S
            with contextlib.suppress(OSError, *_UNREADABLE):
                self._in_legacy = tuple(one for reader in self._legacy_readers for one in _legacy(reader))

    def _poll_nftables(self, generation: int, monotonic: Callable[[], float]) -> None:
        began_s = monotonic()
        if generation == self._generation or began_s < self._next_s:
            return
        with contextlib.suppress(RequestRefused, Retryable, *_UNREADABLE):
            self._in_nftables = tuple(self._read())
            self._generation = generation
        ended_s = monotonic()
        took_s = ended_s - began_s
        self._next_s = ended_s + (_REST * took_s if took_s > _CHEAP_S else 0.0)

    def _read(self) -> Iterator[Rewrite]:
        for message in self._netfilter.dump(dump_tables()):
            table = read_table(message)
            if table is not None and table != _OURS:
                rules = self._netfilter.dump(dump_rules(table))
                setters = list(filter(None, map(read_setter, rules)))
                if setters:
                    yield from self._of_table(table, rules, setters)

    def _of_table(
        self, table: ForeignTable, rules: Sequence[Message], setters: Iterable[Setter]
    ) -> Iterator[Rewrite]:
        chains = self._chains(table)
        leads: Mapping[str, set[str]] | None = None
        for one in setters:
            bases = [chains[one.chain]] if one.chain in chains else []
            if bases and bases[0].hook is None:
                leads = self._leads(table, rules) if leads is None else leads
                bases = [chains[name] for name in _leading_to(one.chain, leads) if name in chains]
            made = _rewrite(table, one, bases, self._values(table, one))
            if made is not None:
                yield made

    def _chains(self, table: ForeignTable) -> dict[str, ForeignChain]:
        found = (read_chain(one, table) for one in self._netfilter.dump(dump_chains(table)))
        return {one.name: one for one in found if one is not None}

    def _values(self, table: ForeignTable, setter: Setter) -> frozenset[int] | None:
        """All that a rule may set; None where the packet decides."""
        values = set[int]()
        for one in setter.values:
            if isinstance(one, str):
                if read_is_dynamic(self._netfilter.get(get_set(table, one))):
                    return None
                values.update(data for data in self._data(table, one) if isinstance(data, int))
            elif one is None:
                return None
            else:
                values.add(one)
        return frozenset(values)

    def _leads(self, table: ForeignTable, rules: Iterable[Message]) -> dict[str, set[str]]:
        """By chain, those that lead to it by one step."""
        found: dict[str, set[str]] = {}
        for chain, jumps, maps in map(read_leads, rules):
            by_map = (data for name in maps for data in self._data(table, name) if isinstance(data, str))
            for target in (*jumps, *by_map):
                found.setdefault(target, set()).add(chain)
        return found

    def _data(self, table: ForeignTable, name: str) -> Iterator[int | str]:
        for message in self._netfilter.dump(dump_elements(table, name)):
            yield from read_data(message)


def _leading_to(chain: str, leads: Mapping[str, set[str]]) -> set[str]:
    """The chains that lead to one, by however many steps."""
    found: set[str] = set()
    front = {chain}
    while front:
        front = {one for name in front for one in leads.get(name, ())} - found
        found |= front
    return found


def _rewrite(
    table: ForeignTable, setter: Setter, bases: Iterable[ForeignChain], values: frozenset[int] | None
) -> Rewrite | None:
    """None where packets never meet the rule, or it says nothing about their class."""
    places = _places(table.family, bases)
    if not places:
        return None
    family = priority_rules.FAMILIES.get(table.family, str(table.family))
    chain = shlex.join((family, table.name, setter.chain))
    return Rewrite(
        subject=f"rule {setter.handle} of chain {setter.chain} in table {family} {table.name}",
        place="; ".join(sorted(places)),
        values=values,
        is_behind=any(places.values()),
        look=f"nft -a list chain {chain}",
        remove=f"nft delete rule {chain} handle {setter.handle}",
        is_koordlet=koordlet.is_rule(family, table.name, setter.chain, values),
    )


def _legacy(reader: iptables_legacy.MangleReader) -> Iterator[Rewrite]:
    """Yield the CLASSIFY rules of a legacy mangle table that can change a packet's class."""
    table, family = reader.read(), reader.family
    if table is None:
        return
    command = f"{family.program} -t {iptables_legacy.TABLE}"
    for rule in table.rules:
        chains = {rule.chain, *_leading_to(rule.chain, table.callers)}
        bases = [
            ForeignChain(name=name, hook=hook, priority=iptables_legacy.PRIORITY)
            for hook, name in enumerate(iptables_legacy.BUILT_IN_CHAINS)
            if name in chains
        ]
        if places := _places(family.number, bases):
            values, chain = frozenset({rule.classid}), shlex.quote(rule.chain)
            yield Rewrite(
                subject=f"rule {rule.number} of chain {rule.chain} in table {iptables_legacy.TABLE} of "
                f"{family.program}",
                place="; ".join(sorted(places)),
                values=values,
                is_behind=any(places.values()),
                look=f"{command} -S {chain}",
                remove=f"{command} -D {chain} {rule.number}",
                is_koordlet=koordlet.is_rule(
                    priority_rules.FAMILIES[family.number], iptables_legacy.TABLE, rule.chain, values
                ),
            )


def _places(family: int, bases: Iterable[ForeignChain]) -> dict[str, bool]:
    """Map each base chain that can affect a class, by its description, to whether it runs after netqos's chains."""
    places: dict[str, bool] = {}
    for one in bases:
        behind = priority_rules.is_behind(family, one.hook, one.priority) if one.hook is not None else None
        if one.hook is not None and behind is not None:
            places[priority_rules.place(family, one.hook, one.priority, one.devices)] = behind
    return places
