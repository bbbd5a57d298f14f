"""What was laid out before only saves work: with it the same comes out as without, whatever has happened since."""

from __future__ import annotations

import struct
from collections.abc import Mapping
from dataclasses import replace
from types import SimpleNamespace
from unittest import mock

from hypothesis import given, settings
from hypothesis import strategies as st

from netqos.linux.netlink import Message
from netqos.model.desired import DesiredPod, DesiredState
from netqos.model.levels import Level, PerDirection
from netqos.model.plan import Operation
from netqos.model.rules import PortMatch, PortRange, Rule
from netqos.testing import states
from netqos.testing.states import M
from netqos.testing.strategies import desired_states
from netqos_tc.htb import classids
from netqos_tc.htb.classids import names_again, names_of
from netqos_tc.kernel.nft_reader import Reading
from netqos_tc.model import handles
from netqos_tc.model.keys import ClassKey, ElementKey, ElementMap, Key
from netqos_tc.model.observed import TcObserved
from netqos_tc.model.options import Options
from netqos_tc.model.root_qdisc import Root
from netqos_tc.model.specs import ClassSpec, ElementSpec, RulesSpec, Spec
from netqos_tc.plan.desired import Facilities, Laid, lay
from tests.unit.netqos_tc.tckernel import ModelKernel

UP = states.uplink(index=2)


def laid(
    desired: DesiredState, observed: TcObserved, past: Laid | None
) -> tuple[Laid, tuple[Operation, ...]]:
    """With what was laid out before; it must be what comes out without. Names want few numbers, so they collide."""
    with mock.patch.object(classids, "zlib", SimpleNamespace(crc32=lambda text: sum(text) % 5)):
        found, operations = lay(desired, observed, Options(), Facilities(), past=past)
        afresh, others = lay(desired, observed, Options(), Facilities())
    assert found.layout.specs == afresh.layout.specs
    assert texts(found) == texts(afresh)
    assert found.layout.findings == afresh.layout.findings
    assert found.layout.steered == afresh.layout.steered
    assert found.layout.names({}) == afresh.layout.names({})
    assert operations == others
    return found, operations


def texts(found: Laid) -> dict[Key, tuple[object, ...]]:
    """What of chains is not compared, since nobody can read it back."""
    chains = {key: spec for key, spec in found.layout.specs.items() if isinstance(spec, RulesSpec)}
    return {key: (spec.texts, spec.sets) for key, spec in chains.items()}


@st.composite
def histories(draw: st.DrawFn) -> list[DesiredState]:
    """States one after the other; a pod that is the same as before is the same object, as `compose` has it."""
    found = [draw(desired_states(UP))]
    for _ in range(draw(st.integers(1, 4))):
        other = draw(desired_states(UP, complete=st.integers(0, 5).map(bool)))
        before = {pod.name: pod for pod in found[-1].pods}
        pods = [
            pod
            for name, both in pairs(before, {pod.name: pod for pod in other.pods}).items()
            if (pod := draw(st.sampled_from((*both, before.get(name))))) is not None
        ]
        kept = found[-1].directions if draw(st.integers(0, 3)) else other.directions
        uplinks = found[-1].uplinks if kept is found[-1].directions else other.uplinks
        state = replace(other, pods=tuple(pods), directions=kept, uplinks=uplinks)
        found.append(replace(state, pods=tuple(sorted(state.pods, key=lambda pod: pod.uid))))
    return found


def pairs(
    one: dict[str, DesiredPod], other: dict[str, DesiredPod]
) -> dict[str, tuple[DesiredPod | None, DesiredPod | None]]:
    return {name: (one.get(name), other.get(name)) for name in sorted(one.keys() | other.keys())}


def drifted(observed: TcObserved, draw: st.DataObject) -> TcObserved:
    """What is there when somebody has removed something, or a pod's element leads elsewhere, or the loop has moved."""
    specs: dict[Key, Spec] = dict(observed.specs)
    lost = draw.draw(st.sets(st.sampled_from(list(specs)), max_size=3)) if specs else set()
    for key in lost:
        del specs[key]
    elements = [(key, spec) for key, spec in specs.items() if isinstance(spec, ElementSpec)]
    is_led, is_moved = draw.draw(st.booleans()), draw.draw(st.booleans())
    if elements and is_led:
        _key, spec = elements[draw.draw(st.integers(0, len(elements) - 1))]
        specs[ElementKey(ElementMap.TX4, "10.9.9.9")] = replace(
            spec, minor=draw.draw(st.integers(0x1000, 0x1010))
        )
    l0 = specs.get(ClassKey(2, handles.LEVELS[Level.L0]))
    if isinstance(l0, ClassSpec) and is_moved:
        specs[ClassKey(2, handles.LEVELS[Level.L0])] = replace(
            l0, ceil=l0.ceil - draw.draw(st.integers(0, 5))
        )
    return replace(observed, ours=specs)  # type: ignore[arg-type]  # the backend's own keys


@settings(max_examples=40, deadline=None)
@given(histories(), st.data())
def test_the_same_comes_out_with_what_was_laid_out_before(
    history: list[DesiredState], data: st.DataObject
) -> None:
    model = ModelKernel({2: Root(kind="noqueue", handle=0)})
    past: Laid | None = None
    for desired in history:
        observed = model.observe()
        if past is not None:
            laid(desired, drifted(observed, data), past)
        past, operations = laid(desired, observed, past)
        model.apply(operations)
        past, _ = laid(desired, model.observe(), past)


@settings(max_examples=25, deadline=None)
@given(histories(), st.data())
def test_numbers_by_name_are_the_same_from_what_they_were(
    history: list[DesiredState], data: st.DataObject
) -> None:
    model = ModelKernel({2: Root(kind="noqueue", handle=0)})
    before: dict[Key, Spec] = {}
    names: Mapping[str, int] = {}
    for desired in history:
        model.apply(lay(desired, model.observe(), Options(), Facilities())[1])
        some = data.draw(st.sets(st.sampled_from(list(model.specs)))) if model.specs else set()
        for now in ({key: spec for key, spec in model.specs.items() if key not in some}, dict(model.specs)):
            names = names_again(names, before, now)
            assert names == names_of(now)
            before = now


def test_what_was_read_before_is_not_read_again() -> None:
    read: list[bytes] = []

    def noted(message: Message) -> bytes:
        read.append(message.body[4:])
        return message.body[4:]

    def messages(generation: int, *bodies: bytes) -> list[Message]:
        return [Message(0, 0, 0, struct.pack("=I", generation) + body) for body in bodies]

    reading = Reading(noted)
    first = reading.all(messages(1, b"one", b"two", b"two"))
    assert reading.all(messages(2, b"one", b"two", b"two")) is first
    assert reading.all(messages(3, b"two", b"three")) == [b"two", b"three"]
    assert reading.all(messages(4, b"one")) == [b"one"]
    assert read == [b"one", b"two", b"two", b"three", b"one"]


def test_a_pod_that_stays_is_not_worked_out_again() -> None:
    rule = Rule(matches=(PortMatch(ranges=(PortRange(low=80, high=80),)),), maximum_bps=5 * M)
    rules = PerDirection(tx=(rule,), rx=(rule, rule))
    web, other = (
        states.pod(f"ns/{name}", Level.L1, addresses=(f"10.88.0.{at}",), rules=rules)
        for at, name in ((1, "web"), (2, "db"))
    )
    model = ModelKernel({2: Root(kind="noqueue", handle=0)})
    first = states.node((web, other), uplinks=(UP,))
    before, operations = lay(first, model.observe(), Options(), Facilities())
    model.apply(operations)
    limited = replace(other, limits_bps=PerDirection(tx=20 * M, rx=None))
    after, _ = laid(states.node((web, limited), uplinks=(UP,)), model.observe(), before)
    was, now = (next(one for one in made.layout.placed.ruled if one.pod is web) for made in (before, after))
    assert now is was
    for device in (2, handles.IFB_INDEX):
        grown = [made.layout.trees[device].grown[was.leaf] for made in (before, after)]
        assert grown[0] is grown[1]
