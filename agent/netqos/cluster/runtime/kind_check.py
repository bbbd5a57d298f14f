"""Report the declared kinds that this replica cannot read, or reads in another version than the declared one."""

from __future__ import annotations

import asyncio

from netqos.cluster.state.context import Context

_PERIOD_S = 5.0


async def run(context: Context) -> None:
    """Write an Event for each such kind, until cancelled."""
    view = context.view
    declared = {resource: store for resource, store in view.workloads.items() if resource.is_declared}
    while declared:
        unreadable_kinds = view.kinds_failing_persistently()
        for resource, store in declared.items():
            if resource in unreadable_kinds:
                context.report(
                    "KindUnreadable",
                    f"{resource.full_name} cannot be read, so its usage stays charged and its growth is refused "
                    "(check its conversion webhook, and that the controller's role names it; the log has the error)",
                )
            elif store.served is not None and store.served.version != resource.version:
                context.report(
                    "KindVersionNotServed",
                    f"{resource.full_name} is not served in the declared version {resource.version}, so it is read in "
                    f"{store.served.version} (correct controller.customKinds, and check its paths)",
                )
        await asyncio.sleep(_PERIOD_S)
