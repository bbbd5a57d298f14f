"""Tell the addresses of tenants' pods from those that the API server may call from."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Collection

from netqos.cluster.api.store import Store
from netqos.cluster.ledgers.ledger import RESERVATION_S
from netqos.cluster.model.records import Pod


class Senders:
    """Follows the pods' addresses. A tenant's pod is neither on the host network nor in a trusted namespace."""

    def __init__(self, pods: Store[Pod], trusted_namespaces: Collection[str]) -> None:
        self._trusted_namespaces = trusted_namespaces
        self._tenants: Counter[str] = Counter()
        self._trusted: Counter[str] = Counter()
        self._ended_s: dict[str, float] = {}
        pods.subscribe(self._pod_changed)

    def is_tenant(self, address: str) -> bool:
        """Return whether only tenants' pods have this address. A terminating pod may still list one that was reused."""
        return address in self._tenants and address not in self._trusted

    def was_tenant(self, address: str) -> bool:
        """Return whether `is_tenant` holds, or held for a pod that ended while its reservations could last."""
        has_ended = address in self._ended_s and time.monotonic() - self._ended_s[address] < RESERVATION_S
        return (has_ended or address in self._tenants) and address not in self._trusted

    def note_ended(self, pod: Pod) -> None:
        """Remember a pod that has ended. A short-lived pod gets its address and its final phase in one update."""
        now_s = time.monotonic()
        for address in pod.addresses if self._is_tenants(pod) else ():
            self._ended_s.pop(address, None)
            self._ended_s[address] = now_s
            while now_s - self._ended_s[oldest := next(iter(self._ended_s))] > RESERVATION_S:
                del self._ended_s[oldest]

    def _is_tenants(self, pod: Pod) -> bool:
        return not pod.claim.host_network and pod.namespace not in self._trusted_namespaces

    def _pod_changed(self, old: Pod | None, new: Pod | None) -> None:
        for pod, step in ((new, 1), (old, -1)):
            if pod is not None:
                counts = self._tenants if self._is_tenants(pod) else self._trusted
                for address in pod.addresses:
                    counts[address] += step
                    if not counts[address]:
                        del counts[address]
        if old is not None and new is None:
            self.note_ended(old)
