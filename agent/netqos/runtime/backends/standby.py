"""Empty the backends when the agent begins to observe, and then leave them idle.

An emptied backend is closed, which also frees its programs and its diagnostic tables. A new instance that is only
probed takes its place, so that status can say whether it would run.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from netqos.backend.fileset import FileSet
from netqos.runtime.backends.registry import BackendSet
from netqos.runtime.backends.runner import BackendRunner


class Standby:
    """The backends of an observing agent."""

    def __init__(self, backend_set: BackendSet) -> None:
        """Start with no backend emptied."""
        self._backends = backend_set
        self._idle: set[BackendRunner] = set()

    async def empty(self, reconcile: Callable[[BackendRunner], Awaitable[None]]) -> None:
        """Call `reconcile` for each backend that may have objects; the state folder may have been lost."""
        for name, runner in list(self._backends.runners.items()):
            is_unused = not self._backends.is_used(name)
            runner.is_optional = is_unused
            if runner in self._idle:
                continue
            if is_unused and isinstance(runner.backend, FileSet):
                # Unlike kernel objects, files carry no mark of their owner, and these may be koordlet's.
                await self._make_idle(runner)
            else:
                await reconcile(runner)

    async def close_emptied(self, select: Callable[[], Awaitable[object]]) -> None:
        """Close the emptied backends, and probe the new instances that `select` creates of the enabled ones."""
        for name in [name for name, runner in self._backends.runners.items() if runner.is_cleaned_up]:
            await self._backends.forget(name)
            await select()
            if name in self._backends.runners:
                await self._make_idle(self._backends.runners[name])

    def is_idle(self, runner: BackendRunner) -> bool:
        """Return whether a backend is left alone."""
        return runner in self._idle

    def end(self) -> None:
        """Return the backends to normal use."""
        self._idle.clear()
        for runner in self._backends.runners.values():
            runner.is_optional = False

    async def _make_idle(self, runner: BackendRunner) -> None:
        self._idle.add(runner)
        runner.is_optional = True
        await runner.probe()
