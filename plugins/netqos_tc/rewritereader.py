"""Reads which rules of others set packets' priority. Decides nothing.

It looks again when the ruleset has changed, and never takes more than a hundredth of the time: kube-proxy has ten
thousand rules and changes some of them all day. iptables-legacy has no generation number, so its tables are polled.
"""

from __future__ import annotations

import contextlib
import math
import shlex
import struct
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from netqos.errors import Retryable
from netqos_tc import foreignwire as wire
from netqos_tc import koordlet, nfwire, rewrites, xtables
from netqos_tc.foreignwire import ForeignChain, ForeignTable, Setter
from netqos_tc.netlink import Channel, RequestRefused
from netqos_tc.netmsg import Message
from netqos_tc.rewrites import Rewrite

_REST: Final = 100
"""How many times as long as a look took nothing is looked at."""

_CHEAP_S: Final = 0.005
"""So little in each audit (0.6 s apart) is within that anyway."""

_LEGACY_POLL_S: Final = 5.0

_UNREADABLE: Final = (KeyError, ValueError, struct.error)
"""What messages of another form than is known here lead to; nothing of ours depends on them."""

_OURS: Final = ForeignTable(wire.INET, nfwire.TABLE)


class Rewriters:
    """What was found at the last look."""

    def __init__(self, netfilter: Channel, legacy_readers: Sequence[xtables.MangleReader] = ()) -> None:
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
        for message in self._netfilter.dump(wire.dump_tables()):
            table = wire.read_table(message)
            if table is not None and table != _OURS:
                rules = self._netfilter.dump(wire.dump_rules(table))
                setters = list(filter(None, map(wire.read_setter, rules)))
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
        found = (wire.read_chain(one, table) for one in self._netfilter.dump(wire.dump_chains(table)))
        return {one.name: one for one in found if one is not None}

    def _values(self, table: ForeignTable, setter: Setter) -> frozenset[int] | None:
        """All that a rule may set; None where the packet decides."""
        values = set[int]()
        for one in setter.values:
            if isinstance(one, str):
                if wire.read_is_dynamic(self._netfilter.get(wire.get_set(table, one))):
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
        for chain, jumps, maps in map(wire.read_leads, rules):
            by_map = (data for name in maps for data in self._data(table, name) if isinstance(data, str))
            for target in (*jumps, *by_map):
                found.setdefault(target, set()).add(chain)
        return found

    def _data(self, table: ForeignTable, name: str) -> Iterator[int | str]:
        for message in self._netfilter.dump(wire.dump_elements(table, name)):
            yield from wire.read_data(message)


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
    family = rewrites.FAMILIES.get(table.family, str(table.family))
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


def _legacy(reader: xtables.MangleReader) -> Iterator[Rewrite]:
    """Yield the CLASSIFY rules of a legacy mangle table that can change a packet's class."""
    table, family = reader.read(), reader.family
    if table is None:
        return
    command = f"{family.program} -t {xtables.TABLE}"
    for rule in table.rules:
        chains = {rule.chain, *_leading_to(rule.chain, table.callers)}
        bases = [
            ForeignChain(name=name, hook=hook, priority=xtables.PRIORITY)
            for hook, name in enumerate(xtables.BUILT_IN_CHAINS)
            if name in chains
        ]
        if places := _places(family.number, bases):
            values, chain = frozenset({rule.classid}), shlex.quote(rule.chain)
            yield Rewrite(
                subject=f"rule {rule.number} of chain {rule.chain} in table {xtables.TABLE} of {family.program}",
                place="; ".join(sorted(places)),
                values=values,
                is_behind=any(places.values()),
                look=f"{command} -S {chain}",
                remove=f"{command} -D {chain} {rule.number}",
                is_koordlet=koordlet.is_rule(
                    rewrites.FAMILIES[family.number], xtables.TABLE, rule.chain, values
                ),
            )


def _places(family: int, bases: Iterable[ForeignChain]) -> dict[str, bool]:
    """Map each base chain that can affect a class, by its description, to whether it runs after netqos's chains."""
    places: dict[str, bool] = {}
    for one in bases:
        behind = rewrites.is_behind(family, one.hook, one.priority) if one.hook is not None else None
        if one.hook is not None and behind is not None:
            places[rewrites.place(family, one.hook, one.priority, one.devices)] = behind
    return places
