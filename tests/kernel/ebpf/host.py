"""A namespace with an uplink and pod devices, in which the calling thread runs the ebpf backend."""

from __future__ import annotations

import contextlib
import errno
from dataclasses import replace
from unittest import mock

from netqos.linux import bpf
from netqos.model.levels import Direction
from netqos.rig.bpffs import private_bpffs
from netqos.rig.namespaces import Namespace
from netqos.testing import states
from netqos.testing.filehosts import MemoryState
from netqos.testing.harness import Harness
from netqos_ebpf.backend import EbpfBackend
from netqos_ebpf.kernel.datapath import Datapath
from netqos_ebpf.kernel.values import Slot
from netqos_ebpf.plan.objects import LookupKey, RulesKey, SlotKey
from testbed.namespaces.tc_host import UPLINK_INDEX, make_context

UPLINK = states.uplink(index=UPLINK_INDEX)
_WRITES = {
    2,
    3,
    5,
    6,
    28,
    29,
    34,
}  # bpf(2): update and delete an entry, load, pin; create, update and detach a link


def at_uplink(state):
    return replace(state, uplinks=tuple(replace(uplink, index=UPLINK_INDEX) for uplink in state.uplinks))


NODE = at_uplink(states.node())


class Host(Harness):
    """`up0` has `queues` queues. `pod10` to `pod12` lead to 10.88.0.10 to .12, and `rest` to the other pods."""

    def __init__(self, queues=1, **options):
        self._stack, self._failing = contextlib.ExitStack(), contextlib.ExitStack()
        self.root = self._stack.enter_context(private_bpffs()) / "netqos"
        self.options, self.state = {"pinPath": str(self.root), **options}, MemoryState()
        self.namespace = self._namespace("node")
        self.pods = {}
        lines = [f"link add index {UPLINK_INDEX} name up0 numtxqueues {queues} type veth peer name wire0"]
        lines += ["link set up0 up", "link set wire0 up"]
        routes = {f"pod{n}": (f"10.88.0.{n}", f"fd00:88::{n}") for n in (10, 11, 12)}
        for name, networks in {**routes, "rest": ("10.88.0.0/16", "fd00:88::/64")}.items():
            self.pods[name] = self._namespace(name)
            lines += [
                f"link add {name} type veth peer name eth0 netns {self.pods[name].name}",
                f"link set {name} up",
            ]
            lines += [f"route add {network} dev {name}" for network in networks]
        self.namespace.run(["ip", "-batch", "-"], text="\n".join(lines))
        self._stack.enter_context(self.namespace.entered())

    def _namespace(self, role):
        namespace = Namespace(role)
        self._stack.callback(namespace.remove)
        return namespace

    def backend(self, **options):
        backend = EbpfBackend(replace(make_context(self.state, {**self.options, **options}), name="ebpf"))
        self._stack.callback(backend.close_sync)
        return backend

    def tc(self, command):
        return self.namespace.run(["tc", *command.split()]).stdout

    def drift(self):
        with Datapath.existing(self.root) as datapath:
            datapath.set_policy(0, Direction.TX, None)

    def fail_next(self, times):
        """Make every write through bpf(2) fail, until `heal`."""
        real = bpf.call

        def call(command, attributes):
            if command in _WRITES:
                raise OSError(errno.ENOMEM, "injected")
            return real(command, attributes)

        self._failing.enter_context(mock.patch.object(bpf, "call", call))

    def heal(self):
        self._failing.close()

    def foreign(self):
        return self.tc("qdisc show"), sorted(self.root.parent.rglob("*"))

    def comparable(self, ours):
        """Replace slot numbers, which depend on the order in which pods came, with their owners."""
        owners = {key.number: spec.owner for key, spec in ours.items() if isinstance(spec, Slot)}

        def named(key, spec):
            if isinstance(key, SlotKey):
                return spec.owner, spec
            if isinstance(key, RulesKey):
                return (owners[key.slot], key.direction), spec
            return key, owners.get(spec, spec) if isinstance(key, LookupKey) else spec

        return dict(named(*item) for item in ours.items())

    def close(self):
        self.heal()
        self._stack.close()
