"""The thread that runs the control loop for one backend.

The loop is a thread rather than an asyncio task because any event loop callback (a request, a reconcile) would delay
a tick for as long as it runs. A thread waits only for the GIL, and `sys.setswitchinterval` bounds that wait.

The thread never logs. When the fast path fails, it closes the path and calls `on_lost`; the reconciler then attaches
a new one.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Collection, Mapping

from netqos.backend import FastPath
from netqos.engine.control.reasons import DecisionContext
from netqos.engine.control.rounds import Taken
from netqos.engine.control.state import LoopPolicy
from netqos.errors import NetqosError
from netqos.host.scheduling import name_thread
from netqos.model.levels import Direction
from netqos.model.traffic import Unit
from netqos.runtime.loop.history import DecisionHistory, TickStatistics
from netqos.runtime.loop.tick import Attachment, Controller
from netqos.settings.values import LoopSettings
from netqos.status.view import LoopView


class FastLoop:
    """Schedules the ticks of one backend and keeps their statistics and history."""

    def __init__(
        self,
        name: str,
        settings: LoopSettings,
        *,
        on_lost: Callable[[str], None],
        on_tick: Callable[
            [tuple[DecisionContext, ...], float, float], None
        ] = lambda _decided, _late, _took: None,
        on_idle: Callable[[], None] = lambda: None,
        suspect_directions: Callable[[], Collection[Direction]] = tuple,
    ) -> None:
        """Create a detached loop. The callbacks run in the loop's thread and must not block.

        `on_lost(reason)` reports a failed fast path, `on_tick(decided, late_s, took_s)` follows every tick, and
        `on_idle` runs when no unit is left to control. `suspect_directions` is read for each `Controller.tick`.
        """
        self.settings = settings
        self.has_bystanders = False
        """Whether ingress headroom would help a pod (`netqos.engine.usage.bystanders`). Any thread may set it."""
        self._on_lost = on_lost
        self._on_tick = on_tick
        self._on_idle = on_idle
        self._suspect_directions = suspect_directions
        self._lock = threading.Lock()
        self._wakeup = threading.Event()
        self._stopping = False
        self._controller = Controller()
        self._last_tick_s: float | None = None
        self.statistics = TickStatistics()
        self.history = DecisionHistory()
        self._thread = threading.Thread(target=self._run, name=f"netqos-loop-{name}", daemon=True)

    def stop(self) -> None:
        """Stop the thread and close the fast path, leaving the current ceilings applied but no headroom."""
        self._stopping = True
        self.detach()
        self._wakeup.set()
        if self._thread.is_alive():
            self._thread.join(timeout=5)

    def attach(self, attachment: Attachment) -> None:
        """Replace the fast path, closing the previous one, and tick at once.

        The first call starts the thread, so a backend without a fast path has no thread.
        """
        with self._lock:
            self._release()
            try:
                self._controller.attach(attachment, time.monotonic())
            except NetqosError:
                attachment.path.close()
                raise
        self._wakeup.set()
        if self._thread.ident is None:
            self._thread.start()

    def detach(self) -> None:
        """Close the fast path. No tick uses it after this returns."""
        with self._lock:
            self._release()

    def forget_senders(self) -> None:
        """Drop what the headroom has learnt about the senders, because a download has ended."""
        with self._lock:
            self._controller.forget_senders()

    def listen(self, on_sample: Callable[[Taken], None] | None) -> None:
        """Pass every round to `on_sample`, which runs in the loop's thread and must not block. None unsubscribes."""
        self._controller.on_sample = on_sample

    @property
    def is_attached(self) -> bool:
        """Whether a fast path is attached."""
        return self._controller.attachment is not None

    @property
    def path(self) -> FastPath | None:
        """The attached fast path, if any."""
        attachment = self._controller.attachment
        return attachment.path if attachment is not None else None

    @property
    def policies(self) -> Mapping[Unit, LoopPolicy]:
        """The active policies; empty while detached."""
        attachment = self._controller.attachment
        return attachment.policies if attachment is not None else {}

    def view(self) -> LoopView:
        """Return the latest decisions and the tick statistics."""
        return LoopView(
            newest=dict(self._controller.newest),
            ticks=self.statistics.ticks,
            figures=self.statistics.figures,
            contention_s=self.history.contention_s(),
            writes=self._controller.writes,
            last_tick_s=self._last_tick_s,
        )

    def _release(self) -> None:
        self._controller.detach()
        self._last_tick_s = None

    def _run(self) -> None:
        name_thread()
        while not self._stopping:
            next_s = self._controller.next_s
            if next_s == math.inf:
                self._on_idle()
            self._wakeup.wait(None if next_s == math.inf else next_s - time.monotonic())
            self._wakeup.clear()  # Callers change state before they set it, so clearing here loses nothing.
            self._tick()
        self._on_idle()

    def _tick(self) -> None:
        with self._lock:
            started_s = time.monotonic()
            due_s = self._controller.next_s
            try:
                decided = self._controller.tick(
                    started_s,
                    self.settings,
                    has_bystanders=self.has_bystanders,
                    suspect_directions=self._suspect_directions(),
                )
            except (NetqosError, OSError) as problem:
                self._release()
                self._on_lost(str(problem))
                return
            if decided is None:
                return
            self._last_tick_s = started_s
        late_s = started_s - due_s
        took_s = time.monotonic() - started_s
        self.statistics.add(late_s=late_s, took_s=took_s)
        self.history.add(decided)
        self._on_tick(decided, late_s, took_s)
