"""What others have set up on this node that shapes beside us or leads packets past us, as one value.

It is looked for every `RECHECK_S`; nothing of it is ever touched. What cannot be read counts as not there. The cost is
two dumps (links, qdiscs) and one of nftables; hooks are listed only where there are some, and addresses are only
looked up where a CNI's limiter was found. There the kernel is made to ask for those that it has not met yet: on a
bridge a pod that has said nothing is behind no port.

A pod's device has settled when two looks in a row met it the same, without a limiter. While its link and its qdiscs
stay so, its hooks are listed only in its turn: a program that somebody adds to them later is met within a minute.
"""

from __future__ import annotations

import contextlib
import socket
import struct
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace

from netqos.linux import bpf, links, tc
from netqos.linux.bpf import Program
from netqos.linux.links import Requests
from netqos.linux.tc import Filter, Flowtable, Qdisc

RECHECK_S = 10.0

TURNS = 6
"""Of the pods' devices that have settled, one in so many is read again at each look."""

ANSWER_S = 1.0
"""How soon it is looked again after addresses were asked for."""

_MOST_ASKED = 256

POD_KINDS = frozenset({"veth", "netkit"})
"""The kinds of links behind which pods are."""

OURS = frozenset({0x4E51, 0x4E52})
"""The majors of our own trees (contract 7)."""

_PLUGINS_HTB, _SHAPED = 0x10000, 0x30
_NETFILTER = 12
_HOOK_KINDS = frozenset({"clsact", "ingress"})


@dataclass(frozen=True, slots=True, kw_only=True)
class Hooked:
    """A filter or program on a hook (`ingress`, `egress`) of a device; `by` says what runs it: `clsact` or `tcx`."""

    hook: str
    by: str
    filter: Filter


@dataclass(frozen=True, slots=True, kw_only=True)
class Device:
    """A link with all that others have put on it. `xdp`: the id of its XDP program, 0 without."""

    index: int
    name: str
    kind: str = ""
    qdiscs: tuple[Qdisc, ...] = ()
    hooked: tuple[Hooked, ...] = ()
    xdp: int = 0

    @property
    def is_bare(self) -> bool:
        """Whether nothing is on it."""
        return not (self.qdiscs or self.hooked or self.xdp)

    @property
    def root(self) -> Qdisc | None:
        """The root qdisc, None where the kernel shows none."""
        return next((one for one in self.qdiscs if one.parent == tc.ROOT), None)

    @property
    def limiter(self) -> Qdisc | None:
        """The root where that is a token bucket of somebody, as a CNI puts one there."""
        root = self.root
        return root if root is not None and root.rate_bps and root.handle >> 16 not in OURS else None


@dataclass(frozen=True, slots=True, kw_only=True)
class Neighbourhood:
    """`devices` by index: those with an object of others. `behind`: the addresses behind devices, where asked for."""

    devices: Mapping[int, Device] = field(default_factory=dict)
    flowtables: tuple[Flowtable, ...] = ()
    programs: Mapping[int, Program] = field(default_factory=dict)
    behind: Mapping[int, frozenset[str]] = field(default_factory=dict)


NOTHING_SEEN = Neighbourhood()


@dataclass(frozen=True, slots=True, kw_only=True)
class _Met:
    """A device as it was read last; `mark` is the hash of what the dumps said of it."""

    device: Device
    mark: int
    is_settled: bool


class Neighbours:
    """Looks; made and asked in the network namespace in question (bpf(2) knows no other). Not for several threads."""

    def __init__(self) -> None:
        """Open the sockets; OSError where that is refused."""
        self._requests = Requests()
        self._nft: Requests | None = None
        with contextlib.suppress(OSError):  # a kernel without nfnetlink
            self._nft = Requests(_NETFILTER)
        self._read_s = float("-inf")
        self._seen = Neighbourhood()
        self._met: dict[int, _Met] = {}
        self._looks = 0
        self._asked: frozenset[str] = frozenset()

    def read(
        self, *, now_s: float, uplinks: Collection[int] = (), wanted: Callable[[], Iterable[str]] = tuple
    ) -> Neighbourhood:
        """What is there, not older than `RECHECK_S`; `now_s` is monotonic. Where it cannot be read, what was there.

        `uplinks`, by index, are no pods' devices whatever their kind. `wanted` gives the addresses whose device matters
        where there are limiters.
        """
        if now_s - self._read_s >= RECHECK_S:
            self._read_s = now_s
            with contextlib.suppress(OSError, ValueError, struct.error):  # ours to decode, on any kernel
                self._seen = self._look(uplinks)
            if _are_limited(self._seen.devices.values()) and self._ask_for(frozenset(wanted())):
                self._read_s += ANSWER_S - RECHECK_S
        return self._seen

    def close(self) -> None:
        """Release the sockets."""
        self._requests.close()
        if self._nft is not None:
            self._nft.close()

    def _ask_for(self, wanted: frozenset[str]) -> bool:
        """Have those resolved whose device is not known; whether one of them was not asked for at the last look."""
        unknown = frozenset(sorted(wanted.difference(*self._seen.behind.values()))[:_MOST_ASKED])
        for address in unknown:
            # Without a route, or the right to ask, it stays unknown.
            with contextlib.suppress(OSError, ValueError, struct.error):
                self._requests.resolve(address)
        earlier, self._asked = self._asked, unknown
        return not unknown <= earlier

    def _look(self, uplinks: Collection[int]) -> Neighbourhood:
        qdiscs: dict[int, list[Qdisc]] = {}
        for payload in self._requests.dump(tc.RTM_GETQDISC, tc.qdiscs_request()):
            if not tc.is_queue_of(payload, OURS):
                one = tc.decode_qdisc(payload)
                qdiscs.setdefault(one.device, []).append(one)
        self._looks += 1
        met = [self._meet(payload, qdiscs, uplinks) for payload in self._requests.links()]
        self._met = {one.device.index: one for one in met}
        devices = {one.device.index: one.device for one in met if not one.device.is_bare}
        hooked = [one for device in devices.values() for one in device.hooked]
        programs = {one.filter.program_id for one in hooked if one.filter.program_id}
        return Neighbourhood(
            devices=devices,
            flowtables=tuple(self._flowtables()),
            programs={identity: bpf.program(identity) for identity in programs},
            behind=self._behind(devices.values()),
        )

    def _meet(self, payload: memoryview, qdiscs: Mapping[int, list[Qdisc]], uplinks: Collection[int]) -> _Met:
        index = links.link_index(payload)
        mark, last = hash((bytes(payload), *qdiscs.get(index, ()))), self._met.get(index)
        is_its_turn = index in uplinks or (index + self._looks) % TURNS == 0
        if last is not None and last.is_settled and last.mark == mark and not is_its_turn:
            return last
        device = self._device(payload, qdiscs)
        is_led_away = any(one.hook == "ingress" and one.filter.target for one in device.hooked)
        is_plain = device.kind in POD_KINDS and device.limiter is None and not is_led_away
        return _Met(
            device=device, mark=mark, is_settled=is_plain and last is not None and last.device == device
        )

    def _device(self, payload: memoryview, qdiscs: Mapping[int, list[Qdisc]]) -> Device:
        link = tc.decode_link(payload)
        own = tuple(self._with_rate(one, link.kind) for one in qdiscs.get(link.index, ()))
        return Device(
            index=link.index,
            name=link.name,
            kind=link.kind,
            qdiscs=own,
            hooked=(*self._hooked(link.index, own), *_by_tcx(link.index)),
            xdp=link.xdp,
        )

    def _with_rate(self, qdisc: Qdisc, link_kind: str) -> Qdisc:
        """A qdisc; where it is the HTB that the bandwidth plugin makes since 1.6, with the rate of its shaped class."""
        is_plugins = (qdisc.kind, qdisc.handle, qdisc.parent) == ("htb", _PLUGINS_HTB, tc.ROOT)
        if not is_plugins or link_kind not in POD_KINDS | {"ifb"}:
            return qdisc
        dump = self._requests.dump(tc.RTM_GETTCLASS, tc.classes_request(qdisc.device))
        rates = dict(map(tc.decode_class, dump))
        return replace(qdisc, rate_bps=rates.get(_PLUGINS_HTB | _SHAPED, 0))

    def _hooked(self, device: int, qdiscs: Iterable[Qdisc]) -> Iterator[Hooked]:
        """The filters of the device's hooks, without those of the kinds that only hold others."""
        kinds = {one.kind for one in qdiscs} & _HOOK_KINDS
        hooks = () if not kinds else tuple(tc.HOOKS) if "clsact" in kinds else ("ingress",)
        for hook in hooks:
            for payload in self._requests.dump(tc.RTM_GETTFILTER, tc.filters_request(device, hook)):
                found = tc.decode_filter(payload)
                if found is not None:
                    yield Hooked(hook=hook, by="clsact", filter=found)

    def _flowtables(self) -> Iterator[Flowtable]:
        if self._nft is None:
            return
        with contextlib.suppress(OSError):
            yield from map(tc.decode_flowtable, self._nft.dump(tc.NFT_GETFLOWTABLE, tc.NFNL_REQUEST))

    def _behind(self, devices: Iterable[Device]) -> dict[int, frozenset[str]]:
        """The addresses behind each pod's device, by routes or, on a bridge, by neighbours; empty without limiters."""
        if not _are_limited(devices):
            return {}
        found: dict[int, set[str]] = {}
        for address, device in self._requests.host_routes().items():
            found.setdefault(device, set()).add(address)
        ports = {one.mac: one.device for one in self._neighbours(socket.AF_BRIDGE)}
        for family in (socket.AF_INET, socket.AF_INET6):
            for one in self._neighbours(family):
                found.setdefault(ports.get(one.mac, one.device), set()).add(one.address)
        return {device: frozenset(addresses) for device, addresses in found.items()}

    def _neighbours(self, family: int) -> Iterator[tc.Neighbour]:
        for payload in self._requests.dump(tc.RTM_GETNEIGH, tc.neighbours_request(family)):
            found = tc.decode_neighbour(payload)
            if found is not None:
                yield found


def _are_limited(devices: Iterable[Device]) -> bool:
    return any(one.limiter is not None for one in devices)


def _by_tcx(device: int) -> Iterator[Hooked]:
    for hook in tc.HOOKS:
        for identity in bpf.attached(device, hook):
            yield Hooked(
                hook=hook, by="tcx", filter=Filter(kind="bpf", program="a program", program_id=identity)
            )
