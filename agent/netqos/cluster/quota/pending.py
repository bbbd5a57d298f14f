"""Remember the pods that a replica has admitted for controllers, until the watch delivers them.

A pod within its owner's charge reserves nothing, so a burst of them would otherwise all take the same place.
"""

from __future__ import annotations

import time

from netqos.cluster.model.records import Pod
from netqos.cluster.state.view import View

_PENDING_S = 15.0
"""How long an admitted pod that never appears counts as live."""


class PendingPods:
    """The admitted pods that the view lacks, oldest first."""

    def __init__(self, view: View) -> None:
        self._pods: dict[str, tuple[Pod, float]] = {}
        view.pods.subscribe(lambda _old, new: None if new is None else self.forget(new))

    def add(self, pod: Pod) -> None:
        """Count a pod as live."""
        self._pods[pod.uid] = (pod, time.monotonic() + _PENDING_S)

    def forget(self, pod: Pod) -> None:
        """Stop counting a pod that was seen or refused."""
        self._pods.pop(pod.uid, None)

    def beside(self, pod: Pod, missing: int) -> list[Pod]:
        """Return the pending pods that can exist together with a new pod.

        A creation that failed is tried again under the same name, or as one of the `missing` pods of its owner.
        `missing` is 0 if that number is unknown.
        """
        now_s = time.monotonic()
        self._pods = {uid: entry for uid, entry in self._pods.items() if entry[1] > now_s}
        by_name = {
            other_pod.name: other_pod
            for other_pod, _ in self._pods.values()
            if other_pod.namespace == pod.namespace
        }
        by_name.pop(pod.name, None)
        siblings = [other_pod.name for other_pod in by_name.values() if other_pod.owner == pod.owner]
        for name in siblings[: max(0, len(siblings) - missing + 1)] if missing else ():
            del by_name[name]
        return list(by_name.values())
