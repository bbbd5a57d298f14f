"""The route table of the status API, from which both the router and the OpenAPI document are built."""

from __future__ import annotations

from dataclasses import dataclass

from netqos.status import schema


@dataclass(frozen=True, slots=True, kw_only=True)
class Parameter:
    """A query parameter. `values` lists the allowed values; empty allows any."""

    name: str
    description: str
    required: bool = False
    values: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Route:
    """One method on one path.

    `name` selects the handler and is the OpenAPI operation id. `errors` lists the status codes specific to this
    route. A route that `mutates` state requires root.
    """

    name: str
    method: str
    path: str
    summary: str
    response: type | None
    query: tuple[Parameter, ...] = ()
    body: type | None = None
    errors: tuple[int, ...] = ()
    content_type: str = "application/json"
    mutates: bool = False


POD = Parameter(
    name="pod", description="`namespace/name` of a pod, the name of a workload, or a UID", required=True
)
COUNTERS = Parameter(
    name="counters", description="`true` adds the kernel's counters of each pod", values=("true", "false")
)

SINCE = Parameter(name="since_s", description="only entries of the last N seconds")
AUTHOR = (
    Parameter(name="user", description="the user's name, which is recorded as self-reported"),
    Parameter(name="reason", description="why the override ends"),
)
HISTORY = (
    SINCE,
    Parameter(name="direction", description="only this direction", values=("tx", "rx")),
    Parameter(name="device", description="only this device"),
    Parameter(
        name="changes",
        description="`true`: only changes of a ceiling, `room_bps` or contention, and larger ones of the headroom",
        values=("true", "false"),
    ),
)

ROUTES: tuple[Route, ...] = (
    Route(
        name="status",
        method="GET",
        path="/v1/status",
        summary="Summary of the node's state",
        response=schema.StatusWire,
    ),
    Route(
        name="node",
        method="GET",
        path="/v1/node",
        summary="Uplinks, link capacities, and each level's guarantee and ceiling",
        response=schema.NodeWire,
    ),
    Route(
        name="pods",
        method="GET",
        path="/v1/pods",
        summary="All pods with their level, limits and findings",
        response=schema.PodsWire,
        query=(COUNTERS,),
    ),
    Route(
        name="pod",
        method="GET",
        path="/v1/pods/{uid}",
        summary="One pod, with its counters",
        response=schema.PodWire,
        errors=(404,),
    ),
    Route(
        name="explain_named",
        method="GET",
        path="/v1/explain",
        summary="Explain a pod's level, limits and rules, by name",
        response=schema.ExplainWire,
        query=(POD,),
        errors=(404, 409),
    ),
    Route(
        name="explain",
        method="GET",
        path="/v1/explain/{uid}",
        summary="Explain a pod's level, limits and rules",
        response=schema.ExplainWire,
        errors=(404,),
    ),
    Route(
        name="plan",
        method="GET",
        path="/v1/plan",
        summary="Dry run: the changes that the next reconcile would make",
        response=schema.PlanWire,
        errors=(503,),
    ),
    Route(
        name="history",
        method="GET",
        path="/v1/history",
        summary="Recent control loop decisions, capacity adjustments and changes of overrides",
        response=schema.HistoryWire,
        query=HISTORY,
    ),
    Route(
        name="rates",
        method="GET",
        path="/v1/rates",
        summary="One-second means of the levels' rates and ceilings over the last half hour",
        response=schema.RatesWire,
        query=(SINCE,),
    ),
    Route(
        name="stream",
        method="GET",
        path="/v1/stream",
        summary="Stream decisions, one JSON line per tick, device and direction; a slow reader misses lines",
        response=schema.DecisionWire,
        errors=(503,),
        content_type="application/x-ndjson",
    ),
    Route(
        name="record",
        method="GET",
        path="/v1/record",
        summary="Stream a recording of the control loop, in the format that netqosctl replay reads",
        response=None,
        errors=(503,),
        content_type="application/x-ndjson",
    ),
    Route(
        name="overrides",
        method="GET",
        path="/v1/overrides",
        summary="All active overrides",
        response=schema.OverridesWire,
    ),
    Route(
        name="put_override_named",
        method="PUT",
        path="/v1/overrides",
        summary="Temporarily override a pod's limits or level, by name",
        response=schema.OverrideWire,
        query=(POD,),
        body=schema.OverrideBody,
        errors=(404, 409, 415, 422, 503),
        mutates=True,
    ),
    Route(
        name="put_override",
        method="PUT",
        path="/v1/overrides/{uid}",
        summary="Temporarily override a pod's limits or level",
        response=schema.OverrideWire,
        body=schema.OverrideBody,
        errors=(404, 415, 422, 503),
        mutates=True,
    ),
    Route(
        name="delete_override",
        method="DELETE",
        path="/v1/overrides/{uid}",
        summary="Delete an override",
        response=schema.DeletedWire,
        query=AUTHOR,
        errors=(404, 503),
        mutates=True,
    ),
    Route(
        name="reconcile",
        method="POST",
        path="/v1/reconcile",
        summary="Reconcile now and wait for the result",
        response=schema.ReconcileWire,
        errors=(503,),
        mutates=True,
    ),
    Route(
        name="openapi",
        method="GET",
        path="/v1/openapi.json",
        summary="This document",
        response=None,
    ),
)
