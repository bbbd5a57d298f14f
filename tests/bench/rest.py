"""rest: whether a loop that rests while there is little traffic notices contention later than one that never does.

Both look at one tree at the same time, from an idle node to a flood, so that each onset is a pair.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Collection
from contextlib import ExitStack

from netqos.engine.control.rounds import Taken
from netqos.engine.control.state import DOZE_AFTER_S, LoopPolicy, loop_policy
from netqos.model.desired import DesiredState
from netqos.model.levels import Level, PerLevel
from netqos.model.traffic import Glance, Unit
from netqos.rig.analysis import percentile
from netqos.rig.traffic import Datagrams, Traffic
from netqos.runtime.loop.thread import FastLoop
from netqos.runtime.loop.tick import Grip
from netqos.settings.values import LoopSettings
from netqos_tc.fastpath import TcFastPath
from tests.bench.figures import Figure, at_most, number
from tests.bench.options import Options, say
from tests.kernel.tcnode import TOTAL_BPS, ShapedNode, shaped_node

_FLOOD_S, _PAUSE_S = 0.5, 1.6
_DOZING_S = DOZE_AFTER_S + 0.5
_SEED = 5
_SETTINGS = LoopSettings()


class _Onlooker:
    """A path that writes nothing, as two loops look at the tree; of a restless one no glance is to be had."""

    def __init__(self, path: TcFastPath, *, rests: bool) -> None:
        self._path = path
        self._rests = rests

    def __getattr__(self, name: str) -> object:
        return getattr(self._path, name)

    def glance(self, units: Collection[Unit]) -> tuple[Glance, ...]:
        return self._path.glance(units) if self._rests else ()

    def adjust(self, unit: Unit, ceilings_bps: PerLevel[int], **rest: object) -> int:
        del unit, ceilings_bps, rest
        return 0


class _Watched:
    """A loop on a path of its own, and when it noticed contention."""

    def __init__(self, node: ShapedNode, desired: DesiredState, *, rests: bool) -> None:
        path = node.backend.fast_path()
        assert isinstance(path, TcFastPath)
        self.noticed_s: list[float] = []
        self.samples = 0
        self.loop = FastLoop("rest", _SETTINGS, on_lost=say)
        self.loop.listen(self._take)
        policies: dict[Unit, LoopPolicy] = {}
        for unit in path.units:
            policy = loop_policy(desired, unit, _SETTINGS, lends=True)
            if policy is not None:
                policies[unit] = policy
        self.loop.attach(Grip(path=_Onlooker(path, rests=rests), policies=policies))  # type: ignore[arg-type]

    def _take(self, taken: Taken) -> None:
        self.samples += len(taken.samples)
        for sample in taken.samples:
            was = taken.before.states[sample.unit].contention
            if not was and any(one.unit == sample.unit and one.contention for one in taken.decisions):
                self.noticed_s.append(time.monotonic())


def rest(options: Options) -> list[Figure]:
    """From the first packet of a flood to contention, as many onsets as are asked for, from rest and from a doze."""
    with shaped_node("batch") as node:
        desired = node.node(node.pod("batch", Level.L2))
        asyncio.run(node.bring(desired))
        with ExitStack() as stack:
            resting, restless = (_Watched(node, desired, rests=rests) for rests in (True, False))
            stack.callback(resting.loop.stop)
            stack.callback(restless.loop.stop)
            rested = _onsets(node, resting, restless, options.onsets, pause_s=_PAUSE_S)
            idle = _idle(resting, restless)
            dozed = _onsets(node, resting, restless, options.onsets, pause_s=_DOZING_S)
    figures = [
        *_noticed("from rest", rested, most_ms=20),
        *_noticed("from a doze", dozed, most_ms=70),
    ]
    samples = Figure(
        bench="rest",
        what="idle: samples of a unit a second",
        unit="",
        runs=(idle[0],),
        baseline=(idle[1],),
        baseline_name="never rests",
    )
    return [*figures, samples]


def _noticed(whence: str, pairs: list[tuple[float, float]], *, most_ms: float) -> list[Figure]:
    later = [1000 * (one - other) for one, other in pairs]
    return [
        Figure(
            bench="rest",
            what=f"{whence}: noticed later than by a loop that never rests: median",
            unit="ms",
            runs=(percentile(later, 50),),
            target=at_most(most_ms),
            note=f"{len(pairs)} onsets, {number(min(later))} to {number(max(later))} ms",
        ),
        Figure(
            bench="rest",
            what=f"{whence}: noticed after the flood began: median",
            unit="ms",
            runs=(1000 * percentile([one for one, _other in pairs], 50),),
            baseline=(1000 * percentile([other for _one, other in pairs], 50),),
            baseline_name="never rests",
        ),
    ]


def _onsets(
    node: ShapedNode, resting: _Watched, restless: _Watched, count: int, *, pause_s: float
) -> list[tuple[float, float]]:
    """Seconds from a flood's start to contention, in both loops; onsets that one of them missed are left out."""
    chance, pairs = random.Random(_SEED), []
    traffic = Traffic(node.rig)
    for number_ in range(count):
        say(f"rest: onset {number_ + 1}")
        time.sleep(pause_s + chance.uniform(0, 0.2))
        before = len(resting.noticed_s), len(restless.noticed_s)
        flood = traffic.udp("batch", Datagrams(rate_bps=2 * TOTAL_BPS, segments=8))
        began_s = time.monotonic()
        flood.start()
        time.sleep(_FLOOD_S)
        flood.stop()
        found = [one.noticed_s[seen:] for one, seen in zip((resting, restless), before, strict=True)]
        if all(found):
            pairs.append((found[0][0] - began_s, found[1][0] - began_s))
    traffic.stop()
    return pairs


def _idle(resting: _Watched, restless: _Watched) -> tuple[float, float]:
    time.sleep(_PAUSE_S)
    before = resting.samples, restless.samples
    time.sleep(2)
    return (resting.samples - before[0]) / 2, (restless.samples - before[1]) / 2
