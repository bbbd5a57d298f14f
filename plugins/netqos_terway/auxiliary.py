"""Plan the two objects that accompany the files: the nft table that counts traffic, and the saved policy."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from netqos.engine.reconcile import diff
from netqos.model.desired import DesiredState
from netqos.model.plan import ObservedState, Operation, Verb
from netqos_terway import meter
from netqos_terway.findings import NO_METER
from netqos_terway.meter import MeterSpec
from netqos_terway.saved_policy import SavedPolicy, desired_policy

METER = "nft table netqos_meter"
POLICY = "saved policy"

Spec = MeterSpec | SavedPolicy


@dataclass(frozen=True, slots=True, kw_only=True)
class AuxiliaryChange:
    """The payload of an operation on either object. A `spec` of None deletes it."""

    spec: Spec | None


def operations(desired: DesiredState, observed: ObservedState) -> Sequence[Operation]:
    """Return the operations that bring both objects to the desired state."""
    observed_specs = {
        key: spec
        for key in (METER, POLICY)
        if isinstance(spec := observed.ours.get(key), (MeterSpec, SavedPolicy))
    }
    difference = diff(_desired_specs(desired, observed_specs, can_count=_can_count(observed)), observed_specs)
    return [
        *(_operation(Verb.CREATE, key, spec) for key, spec in difference.creates.items()),
        *(_operation(Verb.CHANGE, key, change.new) for key, change in difference.changes.items()),
        *(_operation(Verb.DELETE, key, None) for key in difference.deletes),
    ]


def _can_count(observed: ObservedState) -> bool:
    return not any(finding.code == NO_METER for finding in observed.findings)


def _desired_specs(
    desired: DesiredState, observed_specs: Mapping[str, Spec], *, can_count: bool
) -> dict[str, Spec]:
    specs: dict[str, Spec] = {}
    table = meter.desired_meter(desired)
    policy = desired_policy(desired)
    if table is not None and can_count:
        specs[METER] = table
    if policy is not None:
        specs[POLICY] = policy
    if desired.complete and not desired.lacks_uplink:
        return specs
    if desired.is_policy_known and not desired.lacks_uplink:
        observed_specs = {key: spec for key, spec in observed_specs.items() if key != POLICY}
    return _keep_existing(specs, observed_specs)


def _keep_existing(specs: dict[str, Spec], observed_specs: Mapping[str, Spec]) -> dict[str, Spec]:
    """Keep the existing addresses and saved policy while the desired state is incomplete or lacks its uplink."""
    table = specs.get(METER)
    existing = observed_specs.get(METER)
    merged = {**observed_specs, **specs}
    if isinstance(table, MeterSpec) and isinstance(existing, MeterSpec):
        merged[METER] = meter.merge(existing, table)
    if POLICY in observed_specs:
        merged[POLICY] = observed_specs[POLICY]
    return merged


def _operation(verb: Verb, key: str, spec: Spec | None) -> Operation:
    if isinstance(spec, MeterSpec):
        detail = f"count {len(spec.levels)} addresses by level"
    else:
        detail = "remove" if spec is None else "save the desired rates"
    is_missing_table = key == METER and verb is Verb.CREATE
    return Operation(
        verb=verb,
        subject=key,
        detail=detail,
        backs_off=not is_missing_table,
        payload=AuxiliaryChange(spec=spec),
    )
