"""Keep a declared kind charged while this replica has never listed it, as when its conversion webhook is down.

The view then lacks the kind's objects, and their pods and workloads look like top owners. The ledger still has the
usage that an earlier leader counted, so the part of it that nothing else explains is the kind's.
"""

from __future__ import annotations

import time

from netqos.cluster.ledgers.ledger import Amounts, add_up
from netqos.cluster.ledgers.writer import LedgerRef
from netqos.cluster.model.owners import Record
from netqos.cluster.model.resources import Resource
from netqos.cluster.model.review import unchecked
from netqos.cluster.model.workloads import Workload
from netqos.cluster.quota.changes import Change
from netqos.cluster.quota.charges import Charge
from netqos.cluster.quota.owner_tree import OwnerTree
from netqos.cluster.quota.writes import Write
from netqos.cluster.state.view import View


def charge_of_children(view: View, tree: OwnerTree) -> Charge:
    """Return the part of a namespace's charge that belongs to objects of unread kinds."""
    tops = tree.tops() if view.unread_kinds() else ()
    return add_up(tree.charge(top) for top in tops if view.unread_kind_of(top))


class HeldUsage:
    """The usage that the unread kinds had in each ledger when this leader first counted without them."""

    def __init__(self) -> None:
        self._held: dict[LedgerRef, Amounts] = {}

    def complete(self, ref: LedgerRef, *, stored: Amounts, counted: Amounts, children: Amounts) -> Amounts:
        """Add the unread kinds' usage to `counted`, of which `children` is already theirs."""
        held = self._held.setdefault(ref, children + (stored - counted))
        return counted + (held - children)


def refuse_unread(view: View, write: Write, change: Change, *, is_trusted: bool) -> str | None:
    """Refuse growth of an unread kind, and a tenant's move into one, which would hide within the held usage.

    A trusted controller may replace the pods of such an owner, if the quota has room for them.
    """
    now_s = time.time()

    def kind_of(record: Record) -> Resource | None:
        tree = OwnerTree(view, record.namespace, None, now_s, written=[record])
        return view.unread_kind_of(tree.top_of(record))

    before, after = kind_of(write.old) if write.old else None, kind_of(write.new)
    is_child = not (isinstance(write.new, Workload) and write.new.resource == after)
    is_added = change.growth or (write.old is not None and before != after)
    if after is None or not is_added or (is_trusted and is_child):
        return None
    return unchecked(
        f"it cannot read {after.full_name}, so only the growth of that kind is refused; "
        "ask an administrator to check the Event KindUnreadable"
    )
