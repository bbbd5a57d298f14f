"""Sources that give a monitor prepared counters."""

from types import SimpleNamespace

from netqos.model.desired import NOTHING
from netqos.runtime.monitors.base import Sources
from netqos.status.reading import Reading


def sources(clock, read_leaves, *, pods=(), view=None, epoch=0):
    async def get(_max_age_s):
        return Reading(at_s=clock.monotonic(), leaves=await read_leaves(), epoch=epoch)

    reconciler = SimpleNamespace(enforced_composition=SimpleNamespace(pods=pods, desired=NOTHING))
    return Sources(counters=SimpleNamespace(get=get), reconciler=reconciler, view=lambda: view, clock=clock)
