"""The loaded BPF programs and typed access to their maps.

Calls block briefly. One thread may write while others read. Closing a `Datapath` changes nothing in the kernel.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Generic, Self, TypeVar

from netqos.errors import NetqosError
from netqos.linux.ebpf import libbpf
from netqos.linux.ebpf.syscall import Descriptor, Map, attempting
from netqos.model.levels import Direction, Level, PerDirection, PerLevel
from netqos.model.weights import fixed_point
from netqos_ebpf.kernel import layout, pins
from netqos_ebpf.kernel.errors import OtherLayout
from netqos_ebpf.kernel.hooks import Hooks
from netqos_ebpf.kernel.layout import U32, U64, check_range
from netqos_ebpf.kernel.loader import Loader
from netqos_ebpf.kernel.pins import Pins
from netqos_ebpf.kernel.rules import RuleStore
from netqos_ebpf.kernel.values import (
    CONTROL_SLOT,
    CRITICAL_SLOT,
    DOMAINS,
    DOWNLOADS_SLOT,
    FIRST_SLOT,
    HOST_SLOT,
    SLOTS,
    UNKNOWN_SLOT,
    Counters,
    Downloads,
    Lending,
    Policy,
    Slot,
    SlotRule,
)

OBJECT_FILE: Final = Path(__file__).parent.parent / "netqos.bpf.o"

_BUILT_IN_SLOTS: Final = {
    UNKNOWN_SLOT: Level.L1,
    HOST_SLOT: Level.L0,
    CRITICAL_SLOT: Level.L0,
    CONTROL_SLOT: Level.L0,
}

_K = TypeVar("_K")
_V = TypeVar("_V")


@dataclass(frozen=True, slots=True)
class _Codec(Generic[_V]):
    encode: Callable[[_V], bytes]
    decode: Callable[[bytes], _V]


_IFINDEX: Final[_Codec[int]] = _Codec(U32.pack, lambda key: U32.unpack(key)[0])
_CGROUP_ID: Final[_Codec[int]] = _Codec(U64.pack, lambda key: U64.unpack(key)[0])
_SLOT_NUMBER: Final[_Codec[int]] = _Codec(
    lambda slot: U32.pack(check_range("a slot", slot, 1, SLOTS - 1)), _IFINDEX.decode
)


class Table(Generic[_K, _V]):
    """A hash map with typed keys and values."""

    def __init__(self, raw: Map, keys: _Codec[_K], values: _Codec[_V]) -> None:
        self._raw = raw
        self._keys = keys
        self._values = values

    def items(self) -> dict[_K, _V]:
        """Return all entries."""
        return {self._keys.decode(key): self._values.decode(value) for key, value in self._raw.items()}

    def set(self, key: _K, value: _V) -> None:
        """Add or replace an entry. Raises `MapFull`."""
        self._raw.set(self._keys.encode(key), self._values.encode(value))

    def delete(self, key: _K) -> None:
        """Delete an entry, if it exists."""
        self._raw.delete(self._keys.encode(key))


class Datapath:
    """Open maps and programs.

    `uplinks` lists the shaped devices by ifindex. `devices` (a host-side veth's ifindex), `addresses` and `cgroups`
    (a cgroup v2 id) give a packet's slot. `descriptors` has every map and program by name.
    """

    def __init__(
        self, descriptors: Mapping[str, Descriptor], pinned: Pins | None, code: bytes, *, use_tcx: bool
    ) -> None:
        """Take ownership of the descriptors. Use `open` or `existing` instead."""
        self.descriptors = descriptors
        self._paths = pinned.paths(code) if pinned else {}
        self._pin_folders = sorted({path.parent for path in self._paths.values()})
        self._verified_listing: list[dict[str, int]] | None = None
        self._maps = maps = {name: Map(descriptors[name]) for name in layout.MAPS if name in descriptors}
        self._rules = RuleStore(maps)
        self._weights: dict[bytes, bytes] | None = None
        self.hooks = Hooks(pinned, descriptors, use_tcx=use_tcx)
        self.uplinks = Table(maps["nq_uplinks"], _IFINDEX, _Codec(layout.encode_uplink, layout.decode_uplink))
        self.devices = Table(maps["nq_devices"], _IFINDEX, _SLOT_NUMBER)
        self.addresses = Table(
            maps["nq_addresses"], _Codec(layout.encode_address, layout.decode_address), _SLOT_NUMBER
        )
        self.cgroups = Table(maps["nq_cgroups"], _CGROUP_ID, _SLOT_NUMBER)

    @classmethod
    def open(
        cls,
        root: Path | None,
        *,
        use_tcx: bool = True,
        beside_other_layouts: bool = False,
        object_file: Path = OBJECT_FILE,
        loader: Loader | None = None,
    ) -> Self:
        """Open the maps and programs that are pinned under `root`, loading and pinning those that are not.

        With `root` None, no pinned object is reused and nothing is pinned. Nothing is attached in either case. Raises
        `NoBpffs`, `OtherLayout`, `ForeignPin`, `NoLibbpf`, `MissingCapabilities`, `VerifierRefused` or `KernelError`.
        """
        if root is not None:
            pins.check_bpffs(root)
            if not beside_other_layouts and (versions := pins.other_layouts(root)):
                raise OtherLayout(root, versions, layout.LAYOUT_VERSION)
        pinned = None if root is None else Pins(root)
        loader = loader or Loader()
        with attempting("load and pin the BPF programs"):
            code = object_file.read_bytes()
            descriptors = pinned.load(code, loader) if pinned else loader.load(code, {})
        datapath = cls(descriptors, pinned, code, use_tcx=use_tcx)
        for number, level in _BUILT_IN_SLOTS.items():
            datapath._write_settings(number, Slot(owner="", level=PerDirection(tx=level, rx=level)))
        return datapath

    @classmethod
    def existing(cls, root: Path, *, use_tcx: bool = True) -> Self | None:
        """Open what is pinned under `root`, or return None if a map is missing. Create and change nothing.

        The programs and `layout.ADDED_MAPS` may be missing, as after an upgrade. `open` adds them.
        """
        if not pins.is_on_bpffs(root):
            return None
        with attempting(f"open the pins under {root}"):
            code = OBJECT_FILE.read_bytes()
            descriptors = Pins(root).open_existing(code)
        if descriptors.keys() >= layout.MAPS.keys() - layout.ADDED_MAPS:
            return cls(descriptors, Pins(root), code, use_tcx=use_tcx)
        for descriptor in descriptors.values():
            descriptor.close()
        return None

    def close(self) -> None:
        """Close all descriptors."""
        for descriptor in self.descriptors.values():
            descriptor.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def is_pinned(self) -> bool:
        """Check that every open map and program is still the one at its pin path."""
        listing = [pins.inodes(folder) for folder in self._pin_folders]
        if listing != self._verified_listing:
            self._verified_listing = listing if self._has_pinned_objects() else None
        return self._verified_listing is not None

    def _has_pinned_objects(self) -> bool:
        for name in self._paths.keys() & self.descriptors.keys():
            try:
                pinned = Descriptor.pinned(self._paths[name])
            except OSError:
                return False
            if pinned is None:
                return False
            pinned.close()
            if (pinned.kind, pinned.id) != (self.descriptors[name].kind, self.descriptors[name].id):
                return False
        return bool(self._paths)

    def policies(self) -> dict[tuple[int, Direction], Policy]:
        """Return the policy of each domain and direction that has one."""
        decoded_policies = {
            layout.split_index(key): layout.decode_policy(value)
            for key, value in self._maps["nq_policies"].items()
        }
        return {key: policy for key, policy in decoded_policies.items() if policy is not None}

    def set_policy(self, domain: int, direction: Direction, policy: Policy | None) -> None:
        """Set or remove a policy. New rates apply within a millisecond."""
        value = b"" if policy is None else layout.encode_policy(policy, direction)
        self._maps["nq_policies"].set(_domain_key(domain, direction), value)

    def set_headroom(self, domain: int, headroom_bps: int, *, lifetime_s: float) -> None:
        """Lend this much less of a domain's ingress total for a time. An earlier release's programs lend it all."""
        if "nq_headroom" in self._maps:
            value = layout.HEADROOM.pack(headroom_bps // 8, time.monotonic_ns() + round(lifetime_s * 1e9))
            self._maps["nq_headroom"].set(_domain_key(domain, Direction.RX), value)

    def set_weights(self, weights: Mapping[tuple[int, Direction], float]) -> None:
        """Give exactly these slots a weight other than 1. The first call also resets those of another process."""
        table = self._maps.get("nq_weights")
        if table is None:
            return
        if self._weights is None:
            self._weights = {key: value for key, value in table.items() if any(value)}
        values = {_key(*slot): U32.pack(fixed_point(weight)) for slot, weight in weights.items()}
        for key, value in (dict.fromkeys(self._weights, b"") | values).items() - self._weights.items():
            table.set(key, value)
        self._weights = values

    def slots(self) -> dict[int, Slot]:
        """Return the slots of pods and rules."""
        owners = {U32.unpack(key)[0]: owner for key, owner in self._maps["nq_owners"].items()}
        count = max(owners, default=0) + 1
        settings = dict(self._maps["nq_slots"].items(len(Direction) * count))
        marks = dict(self._maps["nq_marks"].items(count)) if "nq_marks" in self._maps else {}
        return {
            number: self._read_slot(number, owner, settings, marks.get(U32.pack(number), b""))
            for number, owner in owners.items()
        }

    def set_slot(self, number: int, slot: Slot) -> None:
        """Create or change a slot, keeping its clocks and counters."""
        owner = layout.encode_owner(slot.owner)
        mark = layout.encode_mark(slot.mark)
        self._write_settings(_check_slot(number), slot)
        if "nq_marks" in self._maps:
            self._maps["nq_marks"].set(U32.pack(number), mark)
        self._maps["nq_owners"].set(U32.pack(number), owner)

    def delete_slot(self, number: int) -> None:
        """Delete a slot with its rules, clocks, counters and weights.

        Packets that still select it count as unclassified.
        """
        for direction in Direction:
            self.set_rules(number, direction, ())
            for name in ("nq_slots", "nq_queues", "nq_counters"):
                self._maps[name].set(_key(number, direction), b"")
            if self._weights and self._weights.pop(_key(number, direction), None):
                self._maps["nq_weights"].set(_key(number, direction), b"")
        self._maps["nq_owners"].delete(U32.pack(number))

    def siblings(self) -> dict[str, tuple[int, bool]]:
        """Return the slot of each ipvlan or macvlan address, and whether one of its packets has passed an uplink."""
        entries = self._maps["nq_siblings"].items() if "nq_siblings" in self._maps else ()
        return {layout.decode_address(key): layout.SIBLING.unpack(value) for key, value in entries}

    def set_sibling(self, address: str, slot: int | None) -> None:
        """Shape the ingress of an address on the uplinks, or stop doing so. Raises `MapFull`."""
        key = layout.encode_address(address)
        if slot is None:
            self._maps["nq_siblings"].delete(key)
        else:
            self._maps["nq_siblings"].set(key, layout.SIBLING.pack(_check_slot(slot), False))  # noqa: FBT003 - a field

    def fq_devices(self) -> list[int]:
        """Return the pods' devices on which ingress waits in fq, although the mode is HOLD."""
        entries = self._maps["nq_fq_devices"].items() if "nq_fq_devices" in self._maps else ()
        return [_IFINDEX.decode(key) for key, _unused in entries]

    def set_fq_device(self, ifindex: int, *, has_fq: bool) -> None:
        """Let ingress wait in a device's fq, or stop doing so. Raises `MapFull`."""
        if has_fq:
            self._maps["nq_fq_devices"].set(U32.pack(ifindex), b"")
        else:
            self._maps["nq_fq_devices"].delete(U32.pack(ifindex))

    def downloads(self) -> Downloads | None:
        """Return the settings of the host's downloads, or None if they are not shaped."""
        slot = self._read_slot(DOWNLOADS_SLOT, b"", {})
        if not slot.by_flow:
            return None
        return Downloads(level=slot.level.rx, is_overloading=slot.is_overloading)

    def set_downloads(self, downloads: Downloads | None) -> None:
        """Shape the host's downloads, or stop doing so.

        Their slot has no entry in `nq_owners`, which a release without this slot would fail to delete.
        """
        slot = Slot(
            owner="",
            level=PerDirection(tx=Level.L0, rx=downloads.level if downloads else Level.L0),
            parent=HOST_SLOT,
            direction=Direction.RX,
            by_flow=downloads is not None,
            is_overloading=downloads is not None and downloads.is_overloading,
        )
        self._write_settings(DOWNLOADS_SLOT, slot)

    def rule_digests(self) -> dict[tuple[int, Direction], str]:
        """Return the `rules_digest` of each slot and direction that has rules."""
        return self._rules.digests()

    def set_rules(self, slot: int, direction: Direction, rules: Sequence[SlotRule]) -> None:
        """Replace a slot's rules atomically; the first that matches applies. After an error the old rules stay."""
        self._rules.replace(_check_slot(slot), direction, rules)

    def counters(self, last_slot: int = SLOTS - 1) -> dict[tuple[int, Direction], Counters]:
        """Return the counters of each slot up to `last_slot` and direction that has seen a packet.

        A pod's counters exclude its rules' slots. The kernel copies each slot once per CPU, whether it is used or not.
        """
        zero = bytes(self._maps["nq_counters"].value_bytes)
        return {
            layout.split_index(key): layout.decode_counters(layout.sum_cpus(layout.COUNTERS, value))
            for key, value in self._maps["nq_counters"].items(len(Direction) * (last_slot + 1))
            if value != zero
        }

    def limit_hits(self, last_slot: int = SLOTS - 1) -> dict[tuple[int, Direction], int]:
        """Return how many packets each pod's own limit or packet rate has delayed or dropped, if any."""
        return {
            layout.split_index(key): hits
            for key, value in self._maps["nq_queues"].items(len(Direction) * (last_slot + 1))
            if (hits := layout.QUEUE.unpack(value)[0])
        }

    def level_counters(self, domain: int, direction: Direction) -> PerLevel[Counters]:
        """Return the counters of a domain's levels."""
        fields = layout.sum_cpus(layout.TOTALS, self._read("nq_totals", _domain_key(domain, direction)))
        return PerLevel(*(layout.decode_counters(fields[start : start + 5]) for start in (0, 5, 10)))

    def host_ingress_bytes(self, domain: int) -> int:
        """Return the bytes from a domain's uplinks minus those offered to slots. The difference can also fall."""
        return layout.sum_cpus(layout.TOTALS, self._read("nq_totals", _domain_key(domain, Direction.RX)))[15]

    def lending(self, domain: int, direction: Direction) -> Lending | None:
        """Return the live rates of a domain's levels, or None if no levels are enforced."""
        key = _domain_key(domain, direction)
        return layout.decode_lending(
            self._read("nq_policies", key), self._read("nq_points", key), time.monotonic_ns()
        )

    def _read(self, array: str, key: bytes) -> bytes:
        value = self._maps[array].get(key)
        assert value is not None
        return value

    def _read_slot(
        self, number: int, owner: bytes, settings: Mapping[bytes, bytes], mark: bytes = b""
    ) -> Slot:
        """`settings` has the entries of `nq_slots` that have been read already."""
        return layout.decode_slot(
            owner,
            self._read_settings(_key(number, Direction.TX), settings),
            self._read_settings(_key(number, Direction.RX), settings),
            mark,
        )

    def _read_settings(self, key: bytes, settings: Mapping[bytes, bytes]) -> layout.SlotSettings:
        value = settings.get(key) or self._read("nq_slots", key)
        has_extras = layout.has_extras(value) and "nq_extras" in self._maps
        has_shared = layout.has_shared_limit(value) and "nq_shared" in self._maps
        return layout.SlotSettings(
            value,
            self._read("nq_extras", key) if has_extras else b"",
            self._read("nq_shared", key) if has_shared else b"",
        )

    def _write_settings(self, number: int, slot: Slot) -> None:
        values = {direction: layout.encode_slot(slot, direction) for direction in Direction}
        extras = {direction: layout.encode_extras(slot, direction) for direction in Direction}
        shared = {
            direction: layout.encode_shared_limit(slot, direction)
            for direction in Direction
            if slot.shared_bps[direction]
        }
        for direction, value in values.items():
            if direction in shared:
                self._maps["nq_shared"].set(_key(number, direction), shared[direction])
            if layout.has_extras(value):
                self._maps["nq_extras"].set(_key(number, direction), extras[direction])
            self._maps["nq_slots"].set(_key(number, direction), value)


def verify(root: Path, loader: Loader, object_file: Path = OBJECT_FILE) -> None:
    """Check that the programs load, and leave them with `loader` for `Datapath.open`. Pinned ones need no load.

    Raises `NoLibbpf`, `MissingCapabilities`, `VerifierRefused` or `KernelError`.
    """
    with attempting("load the BPF programs"), contextlib.ExitStack() as opened:
        libbpf.check_usable()
        code = object_file.read_bytes()
        pinned: dict[str, Descriptor] = {}
        # The probe reports unusable pins separately. They must not hide that the programs cannot load at all.
        with contextlib.suppress(OSError, NetqosError):
            pins.check_bpffs(root)
            pinned = Pins(root).open_existing(code)
        for descriptor in pinned.values():
            opened.callback(descriptor.close)
        if pinned.keys() != Pins(root).paths(code).keys():
            loader.verify(code, {name: pinned[name] for name in layout.MAPS if name in pinned})


def remove(root: Path) -> None:
    """Remove the managed filters of this network namespace, and all links and pins under `root`. Needs no libbpf."""
    pins.remove_all(root)
    hooks = Hooks(None, {}, use_tcx=False)
    for attachment in hooks.attached():
        hooks.detach(attachment.ifindex, attachment.program)


def _key(number: int, direction: Direction) -> bytes:
    return U32.pack(layout.index_of(number, direction))


def _domain_key(domain: int, direction: Direction) -> bytes:
    return _key(check_range("a domain", domain, 0, DOMAINS - 1), direction)


def _check_slot(number: int) -> int:
    return check_range("the slot of a pod or rule", number, FIRST_SLOT, SLOTS - 1)
