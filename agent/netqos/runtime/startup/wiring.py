"""Build the daemon's components from its settings. Nothing here starts a task or touches the kernel."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from netqos.backend import Backend, FastPath
from netqos.engine.capacity.limits import from_stored
from netqos.engine.control.reasons import DecisionContext
from netqos.engine.control.state import LoopPolicy
from netqos.engine.node.totals import last_annotated_bps
from netqos.host.checkpoints import AgentCheckpoints
from netqos.host.clock import Clock
from netqos.host.network.loss_counter import loss_counter
from netqos.host.node import node_name
from netqos.host.state import StateFolder
from netqos.model.completeness import Completeness
from netqos.model.composed import LastGood
from netqos.model.desired import DesiredState
from netqos.model.inputs import NodeFacts, Toggle
from netqos.model.mode import ModeLabel
from netqos.model.traffic import Unit
from netqos.runtime.backends.choice import EBPF, TC
from netqos.runtime.backends.registry import NAME as FILES
from netqos.runtime.backends.registry import (
    BackendSet,
    PublishedFiles,
    build_backends,
    load_first_choice,
    make_context,
)
from netqos.runtime.backends.runner import BackendRunner
from netqos.runtime.inputs.mode_switch import ModeSwitch, is_from_older_release
from netqos.runtime.loop.capacity import CapacityMonitor
from netqos.runtime.loop.thread import FastLoop
from netqos.runtime.monitors.sustained import SustainedMonitor
from netqos.runtime.reconciler import Inputs, PassReport, Reconciler, loop_policies
from netqos.settings.values import Settings
from netqos.sources.base import Cell, Wake
from netqos.sources.overrides import OverrideStore
from netqos.telemetry.logs import get_logger
from netqos.telemetry.metrics import Recorder

OnTick = Callable[[tuple[DecisionContext, ...]], None]


@dataclass(frozen=True, slots=True, kw_only=True)
class Hooks:
    """Callbacks from the components. They are called often and must not block.

    `on_tick`, `on_active` (after each tick of a loop that adjusts ceilings), `on_idle` (the loop has no unit left to
    adjust) and `wake` run in a control loop's thread. `on_loop` is called for each new control loop.
    """

    on_tick: OnTick = lambda _decided: None
    on_loop: Callable[[str, FastLoop], None] = lambda _name, _loop: None
    on_active: Callable[[], None] = lambda: None
    on_idle: Callable[[], None] = lambda: None
    on_pass: Callable[[PassReport], None] = lambda _report: None
    wake: Callable[[], None] = lambda: None


@dataclass(frozen=True, slots=True, kw_only=True)
class Components:
    """The components that every mode of the daemon uses."""

    node: str
    clock: Clock
    state: StateFolder
    checkpoints: AgentCheckpoints
    recorder: Recorder
    inputs: Inputs
    reconciler: Reconciler
    capacity: CapacityMonitor
    sustained: SustainedMonitor


def make_components(settings: Settings, clock: Clock, hooks: Hooks) -> Components:
    """Build the components and load their checkpoints.

    With Kubernetes on, the saved NodeSLO, bandwidth annotation and labels apply until their sources deliver.
    """
    state = StateFolder(Path(settings.paths.state), log=get_logger("netqos.state").warning)
    checkpoints = AgentCheckpoints(state)
    recorder = Recorder()
    wake = Wake()
    name = node_name(settings)
    saved = checkpoints.last_good.load()
    uses_kubernetes = settings.kubernetes.enable is Toggle.ON
    inputs = Inputs(
        wake=wake,
        settings=Cell(settings, wake=wake),
        node=Cell(NodeFacts(name=name), wake=wake),
        workloads=Cell((), wake=wake),
        pods=Cell((), wake=wake),
        slo=Cell(saved.policy if uses_kubernetes else None, wake=wake),
        bandwidth_annotation=Cell(_saved_annotation(saved) if uses_kubernetes else None, wake=wake),
        delivered=Cell(Completeness.NONE if uses_kubernetes else Completeness.ALL, wake=wake),
        node_labels=Cell(saved.node_labels if uses_kubernetes else None, wake=wake),
        mode_label=Cell(None if uses_kubernetes else ModeLabel(), wake=wake),
        overloading=Cell(value=frozenset(), wake=wake),
        path_limits=Cell(from_stored(checkpoints.path_limits.load()), wake=wake),
    )
    sustained = SustainedMonitor(checkpoints.link_rates.load())
    capacity = CapacityMonitor(
        limits=inputs.path_limits,
        settings=inputs.settings,
        clock=clock,
        counter=loss_counter,
        was_faster=sustained.was_faster,
    )

    def make_runner(backend: Backend) -> BackendRunner:
        return _make_runner(
            backend, inputs=inputs, clock=clock, recorder=recorder, capacity=capacity, hooks=hooks
        )

    reconciler = Reconciler(
        inputs=inputs,
        overrides=OverrideStore(checkpoints.overrides.load(), clock),
        clock=clock,
        backend_set=BackendSet(
            build=partial(build_backends, state=state),
            make_runner=make_runner,
            state=state,
            discover=(TC, EBPF, "terway"),
            first_choice=load_first_choice(state),
        ),
        publisher=make_runner(PublishedFiles(make_context(settings, FILES), settings.paths.net)),
        mode=ModeSwitch(state, has_older_state=is_from_older_release(state)),
        last_good=saved,
        on_pass=hooks.on_pass,
    )
    return Components(
        node=name,
        clock=clock,
        state=state,
        checkpoints=checkpoints,
        recorder=recorder,
        inputs=inputs,
        reconciler=reconciler,
        capacity=capacity,
        sustained=sustained,
    )


def _saved_annotation(saved: LastGood) -> str | None:
    bps = last_annotated_bps(saved.totals)
    return None if bps is None else str(bps)


def _make_runner(
    backend: Backend,
    *,
    inputs: Inputs,
    clock: Clock,
    recorder: Recorder,
    capacity: CapacityMonitor,
    hooks: Hooks,
) -> BackendRunner:
    """Wrap a backend in a runner with its own control loop."""

    def on_tick(decided: tuple[DecisionContext, ...], late_s: float, took_s: float) -> None:
        recorder.tick(late_s=late_s, took_s=took_s)
        capacity.tick(decided)
        if runner.capabilities is None or not runner.capabilities.only_observes:
            hooks.on_active()
        hooks.on_tick(decided)

    def on_lost(reason: str) -> None:
        get_logger("netqos.loop").warning("path_lost", backend=backend.name, reason=reason)
        runner.request_observation()
        hooks.wake()

    def policies(desired: DesiredState, path: FastPath) -> Mapping[Unit, LoopPolicy]:
        return loop_policies(desired, path, inputs.settings.value.loop)

    loop = FastLoop(
        backend.name,
        inputs.settings.value.loop,
        on_lost=on_lost,
        on_tick=on_tick,
        on_idle=hooks.on_idle,
        suspect_directions=capacity.suspect_directions,
    )
    hooks.on_loop(backend.name, loop)
    runner = BackendRunner(backend, loop, policies, clock)
    return runner
