"""The workloads of all kinds, by UID, namespace and owner."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from netqos.cluster.api.store import Index, Store
from netqos.cluster.model.owners import Record
from netqos.cluster.model.records import Pod
from netqos.cluster.model.workloads import Workload


class WorkloadIndex:
    """Follows the stores of all kinds.

    A deleted workload that has an owner stays, as terminating, until its last child is gone. Deletions are not
    reviewed, so deleting a ReplicaSet would otherwise detach its pods from the Deployment that replaces them.
    """

    def __init__(
        self, stores: Iterable[Store[Workload]], pods: Store[Pod], pods_by_owner: Index[Pod]
    ) -> None:
        self.by_uid: Store[Workload] = Store()
        self.by_namespace = self.by_uid.index(lambda workload: workload.namespace)
        self.by_owner = self.by_uid.index(lambda workload: workload.owner and workload.owner.uid)
        self._pods_by_owner = pods_by_owner
        self._deleted: set[str] = set()
        pods.subscribe(lambda old, _new: self._prune_owner(old))
        for store in stores:
            store.subscribe(self._follow)

    def _follow(self, old: Workload | None, new: Workload | None) -> None:
        if old is not None and (new is None or new.uid != old.uid):
            is_kept = old.owner is not None and self._has_children(old.uid)
            self.by_uid.put(old.uid, replace(old, is_terminating=True) if is_kept else None)
            if is_kept:
                self._deleted.add(old.uid)
        if new is not None:
            self._deleted.discard(new.uid)
            self.by_uid.put(new.uid, new)
        self._prune_owner(old)

    def _prune_owner(self, child: Record | None) -> None:
        while child and child.owner and child.owner.uid in self._deleted:
            uid = child.owner.uid
            if self._has_children(uid):
                return
            self._deleted.remove(uid)
            child = self.by_uid.get(uid)
            self.by_uid.put(uid, None)

    def _has_children(self, uid: str) -> bool:
        return bool(self._pods_by_owner.get(uid) or self.by_owner.get(uid))
