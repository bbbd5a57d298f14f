"""Keep a declared kind charged while this replica has never listed it, as when its conversion webhook is down.

The view then lacks the kind's objects, and their pods and workloads look like top owners. The ledger still has the
usage that an earlier leader counted, so the part of it that nothing else explains is the kind's.
"""

from __future__ import annotations

import time

from netqos.cluster.ledgers.ledger import Amounts, add_up
from netqos.cluster.ledgers.writer import LedgerRef
from netqos.cluster.model.kinds import Defaults
from netqos.cluster.model.owners import Record
from netqos.cluster.model.resources import Resource
from netqos.cluster.model.workloads import Workload
from netqos.cluster.quota.changes import Change
from netqos.cluster.quota.charges import Charge
from netqos.cluster.quota.owner_tree import OwnerTree
from netqos.cluster.quota.writes import Write, unreadable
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
    """Refuse growth of an unread kind, and a tenant's move of a child into or out of one, which cannot be measured.

    A trusted controller may replace the pods of such an owner, if the quota has room for them.
    """
    now_s = time.time()

    def kind_of(record: Record) -> Resource | None:
        tree = OwnerTree(view, record.namespace, None, now_s, written=[record])
        return view.unread_kind_of(tree.top_of(record))

    before, after = kind_of(write.old) if write.old else None, kind_of(write.new)
    kind = after or before
    is_child = not (isinstance(write.new, Workload) and write.new.resource == kind)
    is_moved = write.old is not None and before != after
    if kind is None or not (change.growth or is_moved) or (is_trusted and is_child):
        return None
    return unreadable(kind)


def refuse_defaults(view: View, old: Defaults, new: Defaults) -> str | None:
    """Refuse any change of a project's defaults except a lower limit, because unread templates may rely on them."""
    limits = ((old.egress, new.egress), (old.ingress, new.ingress))
    is_lowered = all(after == before or 0 < (after or 0) < (before or 0) for before, after in limits)
    is_harmless = is_lowered and (old.level, old.group) == (new.level, new.group)
    return None if is_harmless else next(map(unreadable, view.unread_kinds()), None)
