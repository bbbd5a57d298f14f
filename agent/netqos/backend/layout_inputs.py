"""List what a layout depends on, so that a backend can tell that building it again would give the same."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import fields
from typing import Final

from netqos.linux.network.topology import Device
from netqos.model.plan import ObservedState

_NO_INPUTS: Final = frozenset({"ours", "trusted_s"})
"""The fields of `ObservedState` for the managed objects and for the time that a reading may be reused."""


def layout_inputs(
    observed: ObservedState, devices: Mapping[int, Device], *, except_fields: Collection[str]
) -> dict[str, object]:
    """Return an observation's fields by name. `except_fields` only record the backend's own plans and writes."""
    inputs = {
        field.name: getattr(observed, field.name)
        for field in fields(observed)
        if field.name not in _NO_INPUTS and field.name not in except_fields
    }
    # `Device` leaves these out of its comparisons.
    inputs["links"] = {ifindex: (device.mtu, device.mac) for ifindex, device in devices.items()}
    return inputs
