"""Run the Kubernetes sources in a background event loop, and read their values from the test's thread."""

from __future__ import annotations

import asyncio
import gc
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from netqos.host.clock import SystemClock
from netqos.host.state import StateFolder
from netqos.kube.reflector import ReflectorTiming
from netqos.model.completeness import Completeness
from netqos.model.health import Finding
from netqos.model.inputs import NodeFacts, NodePolicy, PodFacts, SourceState, Toggle
from netqos.runtime.inputs.kubernetes import KubeSources
from netqos.runtime.reconciler import Inputs
from netqos.settings.values import KubernetesSettings, Settings
from netqos.sources.base import Cell, Wake
from netqos.sources.checkpoint import KubeCheckpoint
from testbed.waiting import DEADLINE_S, eventually


class Followed:
    """A context manager that runs the Kubernetes sources of one node."""

    def __init__(
        self,
        kubeconfig: Path,
        node: str,
        *,
        pace: ReflectorTiming | None = None,
        checkpoints: KubeCheckpoint | None = None,
    ) -> None:
        """Prepare the sources without starting them."""
        kubernetes = KubernetesSettings(enable=Toggle.ON, kubeconfig=str(kubeconfig))
        self.settings = Settings(kubernetes=kubernetes)
        self.node = node
        self._pace = pace
        self._checkpoints = checkpoints
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self.inputs: Inputs
        self.sources: KubeSources

    def __enter__(self) -> Followed:
        self._thread.start()
        asyncio.run_coroutine_threadsafe(self._start(), self._loop).result(10)
        return self

    def __exit__(self, *_: object) -> None:
        self._loop.call_soon_threadsafe(self.sources.stop)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(5)
        self._loop.close()
        self.sources.join(5)
        # urllib3 closes a cleared pool's sockets on collection. Collect now, so that no later test counts them.
        gc.collect()

    async def _start(self) -> None:
        wake = Wake()
        self.inputs = Inputs(
            wake=wake,
            settings=Cell(self.settings, wake=wake),
            node=Cell(NodeFacts(name=self.node), wake=wake),
            workloads=Cell((), wake=wake),
            pods=Cell((), wake=wake),
            slo=Cell(None, wake=wake),
            bandwidth_annotation=Cell(None, wake=wake),
            delivered=Cell(Completeness.NONE, wake=wake),
            node_labels=Cell(None, wake=wake),
            mode_label=Cell(None, wake=wake),
            overloading=Cell(value=frozenset(), wake=wake),
            path_limits=Cell({}, wake=wake),
        )
        self.sources = KubeSources(
            self.settings, self.node, SystemClock(), pace=self._pace, checkpoints=self._checkpoints
        )
        self.sources.start(self.inputs)

    @property
    def pods(self) -> Mapping[str, PodFacts]:
        """The pods by name."""
        return {pod.name: pod for pod in self.inputs.pods.value}

    @property
    def slo(self) -> NodePolicy | None:
        """The NodeSLO's policy."""
        return self.inputs.slo.value

    @property
    def bandwidth(self) -> str | None:
        """The Node's bandwidth annotation."""
        return self.inputs.bandwidth_annotation.value

    @property
    def complete(self) -> bool:
        """Whether every source has delivered."""
        return self.inputs.delivered.value is Completeness.ALL

    @property
    def states(self) -> Mapping[str, SourceState]:
        """The state of each source."""
        return self.sources.states()

    @property
    def findings(self) -> tuple[Finding, ...]:
        """The sources' findings."""
        return self.sources.findings()

    def freshness(self) -> dict[str, str]:
        """Return the freshness of each source."""
        return {name: state.freshness.value for name, state in self.states.items()}

    def until(self, check: Callable[[], bool], timeout_s: float = DEADLINE_S) -> float:
        """Wait until `check` is true and return the elapsed seconds. Raise AssertionError on timeout."""
        began_s = time.monotonic()
        assert eventually(check, timeout_s, pause_s=0.002), (self.pods, self.states)
        return time.monotonic() - began_s

    def ready(self, timeout_s: float = DEADLINE_S) -> Followed:
        """Wait until every source has delivered and is fresh."""
        self.until(lambda: self.complete and set(self.freshness().values()) == {"fresh"}, timeout_s)
        return self


def checkpoints_in(folder):
    return KubeCheckpoint(StateFolder(folder / "state"), SystemClock())
