"""Start and restart a reconciler on fake kernels."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass, field

from netqos.backend import Backend
from netqos.model.completeness import Completeness
from netqos.model.composed import EMPTY_LAST_GOOD
from netqos.model.health import Finding, warning
from netqos.model.ids import IfName
from netqos.model.inputs import NodeFacts, NodePolicy, PodFacts, UplinkFacts
from netqos.model.levels import Level, PerDirection
from netqos.model.mode import ModeLabel
from netqos.runtime.backends.registry import BackendSet
from netqos.runtime.backends.runner import BackendRunner
from netqos.runtime.inputs.mode_switch import ModeSwitch
from netqos.runtime.loop.thread import FastLoop
from netqos.runtime.reconciler import Inputs, PassReport, Reconciler
from netqos.settings.values import Settings
from netqos.sources.base import Cell, Wake
from netqos.sources.overrides import OverrideStore
from netqos.testing import states
from netqos.testing.clock import FakeClock
from netqos.testing.fakekernel import FakeKernel
from netqos.testing.fakes import FakeBackend
from netqos.testing.filehosts import MemoryState

ON = Settings(
    bandwidth=PerDirection(tx=1000 * states.M, rx=600 * states.M),
    policy=NodePolicy(source="file", enabled=True),
    backends=("fake",),
)
NODE = NodeFacts(name="n1", uplinks=(UplinkFacts(name=IfName("up0"), index=2),))
WEB = PodFacts(
    uid=states.pod_uid("web"), namespace="", name="web", addresses=("10.88.0.10",), direct_level=Level.L0
)


@dataclass
class Host:
    """The fake kernels, state folder and clock, which survive a restart of the daemon."""

    clock: FakeClock = field(default_factory=FakeClock)
    kernels: dict[str, FakeKernel] = field(default_factory=dict)
    state: MemoryState = field(default_factory=MemoryState)
    broken: set[str] = field(default_factory=set)
    refused: set[str] = field(default_factory=set)

    def kernel(self, name: str) -> FakeKernel:
        return self.kernels.setdefault(name, FakeKernel())

    def build(self, _settings: Settings, names: Iterable[str]) -> tuple[list[Backend], list[Finding]]:
        wanted = list(names)
        made = [name for name in wanted if name not in self.refused]
        findings = [
            warning("backend-refused", name, "wrong options") for name in wanted if name in self.refused
        ]
        return [
            FakeBackend(
                self.kernel(name), name=name, unavailable="no such kernel" if name in self.broken else ""
            )
            for name in made
        ], findings

    def runner(self, backend: Backend) -> BackendRunner:
        loop = FastLoop(backend.name, ON.loop, on_lost=lambda _reason: None)
        return BackendRunner(backend, loop, lambda _desired, _capabilities: {}, self.clock)

    def start(self, settings: Settings = ON, pods: tuple[PodFacts, ...] = (WEB,), *, discover=()) -> Started:
        wake = Wake()
        inputs = Inputs(
            wake=wake,
            settings=Cell(settings, wake=wake),
            node=Cell(NODE, wake=wake),
            workloads=Cell(pods, wake=wake),
            pods=Cell((), wake=wake),
            slo=Cell(None, wake=wake),
            bandwidth_annotation=Cell(None, wake=wake),
            delivered=Cell(Completeness.ALL, wake=wake),
            node_labels=Cell(None, wake=wake),
            mode_label=Cell(ModeLabel(), wake=wake),
            overloading=Cell(value=frozenset(), wake=wake),
            path_limits=Cell({}, wake=wake),
        )
        started = Started(self, inputs)
        started.reconciler = Reconciler(
            inputs=inputs,
            overrides=OverrideStore([], self.clock),
            clock=self.clock,
            backend_set=BackendSet(
                build=self.build, make_runner=self.runner, state=self.state, discover=discover
            ),
            publisher=self.runner(FakeBackend(self.kernel("files"), name="files")),
            mode=ModeSwitch(self.state),
            last_good=EMPTY_LAST_GOOD,
            on_pass=started.take,
        )
        return started


class Started:
    """A daemon without its tasks: the test runs each pass."""

    reconciler: Reconciler

    def __init__(self, host: Host, inputs: Inputs) -> None:
        self.host = host
        self.inputs = inputs
        self.reports: list[PassReport] = []
        self.passed = asyncio.Event()
        self.pass_s = 0.0

    async def next_pass(self) -> None:
        await self.passed.wait()
        self.passed.clear()

    def take(self, report: PassReport) -> None:
        self.host.clock.advance(self.pass_s)
        self.reports.append(report)
        self.passed.set()

    async def run(self) -> dict[str, int]:
        """One pass; the writes of each backend."""
        results = await self.reconciler.run_pass()
        return {name: result.applied for name, result in results.items()}
