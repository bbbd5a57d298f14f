"""What the backend found on the node, as one value. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from netqos.model.plan import ObservedState
from netqos_tc.model import handles
from netqos_tc.model.keys import ClassKey, ElementKey, Key, RedirectKey, RootKey
from netqos_tc.model.root_qdisc import Root
from netqos_tc.model.specs import ClassSpec, ElementSpec, Rewrite, Spec
from netqos_tc.model.topology import Device, Hook, Routes


@dataclass(frozen=True, slots=True, kw_only=True)
class TcObserved(ObservedState):
    """`ObservedState` with what only this backend needs; `ours` holds `spec.Key` -> `spec.Spec`.

    `roots`: the root qdiscs that are not ours, by device. `names`: the devices that have a tree of ours. `saved`: the
    earlier roots kept in the state folder, by device name. `remembered`: the last known minor of each owner, from
    this process's memory; it keeps classes when somebody flushed the table that tells their owners.

    `routes`, `devices` and `hooks` tell where workloads are and what others have there; `ports` the port of its bridge
    by address, where some port cannot be led (`netqos_tc.kernel.monitor`). `own_hooks` are the devices
    whose hook we made, from memory too: it keeps that when somebody removes our filter alone. `led` are those that led
    to the IFB, from memory likewise. `foreign_ifb` says what
    stands where our IFB belongs, None for nothing. `net_classes` are the numbers in `net_cls.classid` by the path of
    the folder, None where cgroups are of version 2 or that controller is not mounted. `rewrites` are rules of others
    that set packets' priority.
    """

    roots: Mapping[int, Root] = field(default_factory=dict)
    names: Mapping[int, str] = field(default_factory=dict)
    saved: Mapping[str, Root] = field(default_factory=dict)
    remembered: Mapping[str, int] = field(default_factory=dict)
    routes: Routes = field(default_factory=Routes)
    devices: Mapping[int, Device] = field(default_factory=dict)
    hooks: Mapping[int, Hook] = field(default_factory=dict)
    ports: Mapping[str, int] = field(default_factory=dict)
    own_hooks: frozenset[int] = frozenset()
    led: frozenset[int] = frozenset()
    foreign_ifb: str | None = None
    net_classes: Mapping[str, int] | None = None
    rewrites: tuple[Rewrite, ...] = ()

    def device_name(self, ifindex: int) -> str:
        """A device's name, or its index where that is not known."""
        known = self.devices.get(ifindex)
        return known.name if known is not None else f"device {ifindex}"

    def classes_on(self, ifindex: int) -> Mapping[int, ClassSpec]:
        """The inner classes on one device, by minor."""
        keys = {minor: ClassKey(ifindex, minor) for minor in handles.INNER}
        found = {minor: self.specs.get(key) for minor, key in keys.items()}
        return {minor: spec for minor, spec in found.items() if isinstance(spec, ClassSpec)}

    @property
    def specs(self) -> Mapping[Key, Spec]:
        """`ours` with its types."""
        return self.ours  # type: ignore[return-value]  # a backend's own keys and specs (see ObservedState)

    @property
    def redirects(self) -> Mapping[RedirectKey, Spec]:
        """What leads devices that are there to our IFB."""
        keys = map(RedirectKey, self.devices)
        return {key: self.specs[key] for key in keys if key in self.specs}

    @property
    def trees(self) -> tuple[int, ...]:
        """The devices that have a root of ours."""
        return tuple(sorted(key.ifindex for key in self.specs if isinstance(key, RootKey)))

    @property
    def classes(self) -> Mapping[ClassKey, ClassSpec]:
        """The classes of our trees."""
        return {
            key: spec
            for key, spec in self.specs.items()
            if isinstance(key, ClassKey) and isinstance(spec, ClassSpec)
        }

    @property
    def elements(self) -> Mapping[ElementKey, ElementSpec]:
        """The elements of our maps."""
        return {
            key: spec
            for key, spec in self.specs.items()
            if isinstance(key, ElementKey) and isinstance(spec, ElementSpec)
        }
