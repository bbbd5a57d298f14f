"""Everything by which a monitor can affect shaping. Only the monitors that are given `Controls` do so."""

from __future__ import annotations

from netqos.backend import Balancing
from netqos.model.ids import PodUid
from netqos.model.weights import Weights
from netqos.runtime.reconciler import Reconciler


class Controls:
    """Passes the monitors' conclusions to the control loops, the reconciler and the backends."""

    def __init__(self, reconciler: Reconciler) -> None:
        """Act on whichever backends the reconciler runs at the time."""
        self._reconciler = reconciler

    def set_headroom(self, *, has_bystanders: bool, has_other_senders: bool) -> None:
        """Allow or forbid ingress headroom, and have the loops forget what they know of senders that have changed."""
        for runner in self._reconciler.backend_set.runners.values():
            runner.loop.has_bystanders = has_bystanders
            if has_other_senders:
                runner.loop.forget_senders()

    def set_long_queues(self, pods: frozenset[PodUid]) -> None:
        """Give exactly these pods a long ingress queue."""
        self._reconciler.inputs.overloading.set(pods)

    async def set_weights(self, weights: Weights) -> bool:
        """Give exactly these pods a weight above 1, and return whether a backend can do that."""
        runners = tuple(self._reconciler.backend_set.runners.values())
        return True in [await runner.set_weights(weights) for runner in runners]

    async def balance(self) -> bool:
        """Call `Balancing.balance` on the backends that have it, and return whether any is still active."""
        runners = tuple(self._reconciler.backend_set.runners.values())
        return True in [await runner.balance() for runner in runners if isinstance(runner.backend, Balancing)]
