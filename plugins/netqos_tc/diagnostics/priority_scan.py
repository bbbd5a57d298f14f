"""Scan nftables and iptables-legacy for foreign rules that set the packet priority, and so change a packet's class.

nftables is scanned when its generation changes, but with at most 1% of a core: kube-proxy has ten thousand rules and
changes some of them all day. iptables-legacy has no generation number, so its tables are polled.
"""

from __future__ import annotations

import contextlib
import math
import shlex
import struct
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from netqos.errors import Retryable
from netqos.linux.netlink import Message, NetlinkSocket, RequestFailed
from netqos_tc.diagnostics import foreign_rules, iptables_legacy
from netqos_tc.diagnostics.foreign_rules import ForeignChain, Setter
from netqos_tc.kernel.nftables import nft
from netqos_tc.kernel.nftables.nft import Table
from netqos_tc.model.specs import PriorityRewrite
from netqos_tc.plan import koordlet, priority_rules

_PAUSE_FACTOR: Final = 100
"""The pause after a scan, as a multiple of its CPU time. Elapsed time would turn a stall of 1 s into 100 s."""

_CHEAP_S: Final = 0.003
"""A scan this short needs no pause: it is within the budget even at every drift check, 0.3 s apart."""

_LEGACY_POLL_S: Final = 5.0

_UNREADABLE: Final = (KeyError, ValueError, struct.error)
"""Raised for messages in an unknown format. Shaping does not depend on the scan, so these are ignored."""


class PriorityScanner:
    """The foreign priority-setting rules as of the last scan."""

    def __init__(
        self,
        netfilter: NetlinkSocket,
        legacy_readers: Sequence[iptables_legacy.MangleReader] = (),
        *,
        cpu_time: Callable[[], float] = time.thread_time,
    ) -> None:
        """The caller closes the socket; `close` closes the readers."""
        self._netfilter = netfilter
        self._cpu_time = cpu_time
        self._generation: int | None = None
        self._next_s = -math.inf
        self._in_nftables: tuple[PriorityRewrite, ...] = ()
        self._legacy_readers = legacy_readers
        self._next_legacy_s = -math.inf
        self._in_legacy: tuple[PriorityRewrite, ...] = ()

    @property
    def rewrites(self) -> tuple[PriorityRewrite, ...]:
        """The rules of nftables, then those of iptables-legacy."""
        return self._in_nftables + self._in_legacy

    def close(self) -> None:
        """Close the readers of iptables-legacy."""
        for reader in self._legacy_readers:
            reader.close()

    @property
    def has_scanned(self) -> bool:
        """Whether nftables was scanned successfully at least once."""
        return self._generation is not None

    async def scan(self, generation: int, monotonic: Callable[[], float]) -> bool:
        """Scan if that is due, and return whether `rewrites` changed. A failed scan is repeated at a later call."""
        before = self.rewrites
        await self._poll_nftables(generation, monotonic)
        self._poll_legacy(monotonic())
        return self.rewrites != before

    def _poll_legacy(self, now_s: float) -> None:
        if now_s >= self._next_legacy_s:
            self._next_legacy_s = now_s + _LEGACY_POLL_S
            with contextlib.suppress(OSError, *_UNREADABLE):
                self._in_legacy = tuple(
                    rewrite for reader in self._legacy_readers for rewrite in _legacy(reader)
                )

    async def _poll_nftables(self, generation: int, monotonic: Callable[[], float]) -> None:
        if generation == self._generation or monotonic() < self._next_s:
            return
        before_s = self._cpu_time()
        with contextlib.suppress(RequestFailed, Retryable, *_UNREADABLE):
            self._in_nftables = tuple(await self._read())
            self._generation = generation
        used_s = self._cpu_time() - before_s
        self._next_s = monotonic() + (_PAUSE_FACTOR * used_s if used_s > _CHEAP_S else 0.0)

    async def _read(self) -> list[PriorityRewrite]:
        rewrites = []
        for table in map(foreign_rules.read_table, await self._netfilter.dump(nft.dump_tables())):
            if table is not None and table not in {nft.MANAGED, nft.EDGE}:
                rules = await self._netfilter.dump(nft.dump_rules(table=table))
                if setters := list(filter(None, map(foreign_rules.read_setter, rules))):
                    rewrites += await self._describe(table, rules, setters)
        return rewrites

    async def _describe(
        self, table: Table, rules: Sequence[Message], setters: Iterable[Setter]
    ) -> list[PriorityRewrite]:
        dumped = await self._netfilter.dump(nft.dump_chains(table.family))
        chains = {
            chain.name: chain for message in dumped if (chain := foreign_rules.read_chain(message, table))
        }
        callers: Mapping[str, set[str]] | None = None
        rewrites = []
        for setter in setters:
            bases = [chains[setter.chain]] if setter.chain in chains else []
            if bases and bases[0].hook is None:
                callers = await self._callers(table, rules) if callers is None else callers
                bases = [chains[name] for name in _all_callers(setter.chain, callers) if name in chains]
            if rewrite := _rewrite(table, setter, bases, await self._priorities(table, setter)):
                rewrites.append(rewrite)
        return rewrites

    async def _priorities(self, table: Table, setter: Setter) -> frozenset[int] | None:
        """Return every priority that a rule can set, or None if that depends on the packet."""
        priorities = set[int]()
        for value in setter.values:
            if isinstance(value, int):
                priorities.add(value)
            elif value is None or foreign_rules.is_dynamic(
                await self._netfilter.get(nft.get_set(value, table))
            ):
                return None
            else:
                priorities.update(
                    priority for priority in await self._map_values(table, value) if isinstance(priority, int)
                )
        return frozenset(priorities)

    async def _callers(self, table: Table, rules: Iterable[Message]) -> dict[str, set[str]]:
        """Map each chain to the chains that jump to it directly or through a verdict map."""
        callers: dict[str, set[str]] = {}
        for chain, jumps, maps in map(foreign_rules.read_jumps, rules):
            mapped = [
                jump_target
                for name in maps
                for jump_target in await self._map_values(table, name)
                if isinstance(jump_target, str)
            ]
            for target in (*jumps, *mapped):
                callers.setdefault(target, set()).add(chain)
        return callers

    async def _map_values(self, table: Table, name: str) -> list[int | str]:
        messages = await self._netfilter.dump(nft.dump_elements(name, table))
        return [value for message in messages for value in foreign_rules.read_map_values(message)]


def _all_callers(chain: str, callers: Mapping[str, set[str]]) -> set[str]:
    """Return the chains from which `chain` can be reached."""
    all_callers: set[str] = set()
    frontier = {chain}
    while frontier:
        frontier = {caller for name in frontier for caller in callers.get(name, ())} - all_callers
        all_callers |= frontier
    return all_callers


def _rewrite(
    table: Table, setter: Setter, bases: Iterable[ForeignChain], values: frozenset[int] | None
) -> PriorityRewrite | None:
    """Describe a rule, or return None if packets never reach it at a hook that affects their class."""
    places = _places(table.family, bases)
    if not places:
        return None
    family = priority_rules.FAMILIES.get(table.family, str(table.family))
    chain = shlex.join((family, table.name, setter.chain))
    return PriorityRewrite(
        subject=f"rule {setter.handle} of chain {setter.chain} in table {family} {table.name}",
        place="; ".join(sorted(places)),
        values=values,
        runs_after_netqos=any(places.values()),
        list_command=f"nft -a list chain {chain}",
        delete_command=f"nft delete rule {chain} handle {setter.handle}",
        is_koordlet=koordlet.is_rule(family, table.name, setter.chain, values),
    )


def _legacy(reader: iptables_legacy.MangleReader) -> Iterator[PriorityRewrite]:
    """Yield the CLASSIFY rules of a legacy mangle table that can change a packet's class."""
    table = reader.read()
    family = reader.family
    if table is None:
        return
    command = f"{family.program} -t {iptables_legacy.TABLE}"
    for rule in table.rules:
        chains = {rule.chain, *_all_callers(rule.chain, table.callers)}
        bases = [
            ForeignChain(name=name, hook=hook, priority=iptables_legacy.PRIORITY)
            for hook, name in enumerate(iptables_legacy.BUILT_IN_CHAINS)
            if name in chains
        ]
        if places := _places(family.number, bases):
            values = frozenset({rule.classid})
            chain = shlex.quote(rule.chain)
            yield PriorityRewrite(
                subject=f"rule {rule.number} of chain {rule.chain} in table {iptables_legacy.TABLE} of "
                f"{family.program}",
                place="; ".join(sorted(places)),
                values=values,
                runs_after_netqos=any(places.values()),
                list_command=f"{command} -S {chain}",
                delete_command=f"{command} -D {chain} {rule.number}",
                is_koordlet=koordlet.is_rule(
                    priority_rules.FAMILIES[family.number], iptables_legacy.TABLE, rule.chain, values
                ),
            )


def _places(family: int, bases: Iterable[ForeignChain]) -> dict[str, bool]:
    """Map each base chain that can affect a class, by its description, to whether it runs after netqos's chains."""
    places: dict[str, bool] = {}
    for base_chain in bases:
        runs_later = (
            priority_rules.runs_after_netqos(family, base_chain.hook, base_chain.priority)
            if base_chain.hook is not None
            else None
        )
        if base_chain.hook is not None and runs_later is not None:
            places[
                priority_rules.describe_hook(family, base_chain.hook, base_chain.priority, base_chain.devices)
            ] = runs_later
    return places
