"""What a plan leaves behind, so that a read-back which shows just that needs no second plan. Pure.

Only plans that change nothing but workloads' leaves, elements and rules: of everything else more depends.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace

from netqos.model.desired import DesiredState
from netqos.model.plan import Operation
from netqos_tc import changes, deferral, rewrites
from netqos_tc.describe import Names
from netqos_tc.edits import Edit
from netqos_tc.keys import (
    ClassKey,
    ElementKey,
    ElementMap,
    Key,
    QueueKey,
    RedirectKey,
    RulesKey,
    SetKey,
)
from netqos_tc.layout import Facilities, Layout, lay_out
from netqos_tc.numbers import is_pod_minor
from netqos_tc.observed import TcObserved
from netqos_tc.options import Options


@dataclass(frozen=True, slots=True, kw_only=True)
class Laid:
    """A layout, and from what it was made. `deferred` as in `Plan`."""

    desired: DesiredState
    observed: TcObserved
    facilities: Facilities
    layout: Layout
    is_plain: bool
    deferred: tuple[Operation, ...] = ()

    def is_reached(self, desired: DesiredState, met: TcObserved, facilities: Facilities) -> bool:
        """Whether `met` has exactly what was laid out for the same desired state in the same surroundings."""
        return (
            self.is_plain
            and desired is self.desired
            and facilities == self.facilities
            and _around(met) == _around(self.observed)
            and met.once(self.layout.met_in) is not None
            and met.redirects == self.layout.redirects
        )


def lay(
    desired: DesiredState,
    observed: TcObserved,
    options: Options,
    facilities: Facilities,
    *,
    past: Laid | None = None,
) -> tuple[Laid, tuple[Operation, ...]]:
    """What is laid out for a desired state, and the ordered operations that lead there from what was observed.

    `past` only saves work (`lay_out`).
    """
    before = past.layout if past is not None else None
    met = observed.once(before.met_in) if before is not None else None
    observed = met or observed
    target, unlisted = desired, None
    if not desired.complete and desired.is_policy_known:
        unlisted = deferral.unlisted(desired, observed)
        target = replace(desired, complete=unlisted is None)
    layout = lay_out(target, observed, options, facilities, past=before, is_settled=met is not None)
    names = _names(layout, desired, observed)
    rewritten = [*observed.rewrites, *rewrites.of_hooks(observed.hooks, observed.device_name)]
    if rewritten and layout.trees:
        told = rewrites.findings(rewritten, layout.leaves(names, observed))
        layout = replace(layout, findings=(*layout.findings, *told))
    operations = changes.operations(
        layout.specs, observed, names, complete=layout.is_whole, unlisted=unlisted
    )
    deferred: tuple[Operation, ...] = ()
    if not target.complete:
        final = lay_out(replace(desired, complete=True), observed, options, facilities)
        everything = changes.operations(
            final.specs, observed, _names(final, desired, observed), complete=True
        )
        deferred = deferral.deferred(everything, operations)
    laid = Laid(
        desired=desired,
        observed=observed,
        facilities=facilities,
        layout=layout,
        is_plain=is_plain(operations),
        deferred=deferred,
    )
    return laid, operations


def _names(layout: Layout, desired: DesiredState, observed: TcObserved) -> Names:
    devices = {ifindex: one.name for ifindex, one in observed.devices.items()}
    return layout.names({**devices, **observed.names, **{one.index: one.name for one in desired.uplinks}})


def is_plain(operations: Iterable[Operation]) -> bool:
    """Whether only leaves, elements, rules and redirects of workloads are made, changed or removed."""
    return all(isinstance(one.payload, Edit) and _is_plain(one.payload.key) for one in operations)


def _is_plain(key: Key) -> bool:
    if isinstance(key, ClassKey | QueueKey):
        return is_pod_minor(key.minor)
    if isinstance(key, ElementKey):
        return key.map is not ElementMap.NC
    return isinstance(key, SetKey | RulesKey | RedirectKey)


def _around(observed: TcObserved) -> tuple[object, ...]:
    """What a layout looks at beside the objects."""
    return (
        observed.roots,
        observed.devices,
        observed.routes,
        observed.hooks,
        observed.ports,
        observed.own_hooks,
        observed.foreign_ifb,
        observed.net_classes,
        observed.rewrites,
    )
