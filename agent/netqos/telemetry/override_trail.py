"""Leave a trail of override changes: a log line, an entry in the history and a Kubernetes Event for each."""

from __future__ import annotations

import hashlib
from collections import deque
from collections.abc import Callable

from netqos.kube.events import KubeEvent
from netqos.model.ids import WORKLOAD_PREFIX
from netqos.status.override_changes import OverrideChange
from netqos.telemetry.transitions import Log

MAX_CHANGES = 256


class OverrideTrail:
    """Records changes and keeps the latest `MAX_CHANGES`. Use it from one thread."""

    def __init__(self, log: Log, send_event: Callable[[KubeEvent], None] | None = None) -> None:
        """`send_event` must not block. It is None outside Kubernetes."""
        self._log = log
        self._send_event = send_event
        self.changes: deque[OverrideChange] = deque(maxlen=MAX_CHANGES)

    def record(self, change: OverrideChange) -> None:
        """Log and keep a change, and queue its Event if the override belongs to a Kubernetes pod."""
        self.changes.append(change)
        self._log.info(
            f"override-{change.action}",
            pod=change.pod,
            self_reported_user=change.author.user,
            author_uid=change.author.uid,
            reason=change.author.reason,
            message=change.describe(),
        )
        namespace, _, name = change.override.pod.rpartition("/")
        if self._send_event is not None and namespace and not change.override.uid.startswith(WORKLOAD_PREFIX):
            self._send_event(_event(change, namespace, name))


def _event(change: OverrideChange, namespace: str, pod_name: str) -> KubeEvent:
    """Build the Event. Its name depends only on the override, so a retry or a restart creates no duplicate."""
    override = change.override
    identity = f"{override.uid} {change.action} {override.expires_wall_s!r}"
    return KubeEvent(
        namespace=namespace,
        object_name=pod_name,
        uid=override.uid,
        digest=hashlib.sha256(identity.encode()).hexdigest(),
        kind="Normal",
        reason=f"Override{change.action.capitalize()}",
        action="Override",
        note=change.describe(),
        unix_s=change.unix_s,
    )
