"""Save the policy's rates in the state directory, so that the ceiling writer can start at once after a restart.

The global file cannot serve this purpose, because its ceilings have been lowered.
"""

from __future__ import annotations

from dataclasses import dataclass

from netqos.model.desired import DesiredState
from netqos_terway.encode import global_text, parse_global
from netqos_terway.rates import UNLIMITED, Rows, desired_rows, raised

DOCUMENT = "policy"


@dataclass(frozen=True, slots=True, kw_only=True)
class SavedPolicy:
    """The uplinks that share the total, and the policy's rates before any ceiling is lowered."""

    uplinks: tuple[str, ...]
    asked: Rows


def desired_policy(desired: DesiredState) -> SavedPolicy | None:
    """Return the policy to save, or None if levels are off."""
    rows = desired_rows(desired)
    if rows is None:
        return None
    return SavedPolicy(uplinks=tuple(uplink.name for uplink in desired.uplinks), asked=rows)


def to_document(policy: SavedPolicy) -> dict[str, object]:
    """Serialize a policy, with its rates in the format of `global_bps_config`."""
    return {"uplinks": list(policy.uplinks), "asked": global_text(policy.asked).decode()}


def from_document(document: object) -> SavedPolicy | None:
    """Parse a saved policy; return None if the document is invalid."""
    if not isinstance(document, dict):
        return None
    uplinks = document.get("uplinks")
    text = document.get("asked")
    rows = parse_global(text.encode()) if isinstance(text, str) else None
    if rows is None or not isinstance(uplinks, list) or not all(isinstance(name, str) for name in uplinks):
        return None
    # Older versions stored values under the smallest rate, and zeros for a direction without levels.
    return SavedPolicy(
        uplinks=tuple(uplinks), asked=rows.map(lambda row: raised(row) if row.total else UNLIMITED)
    )
