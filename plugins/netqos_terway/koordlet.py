"""Detect koordlet's `TerwayQoS` hook, which writes and deletes the same two files as this backend.

With the gate on, koordlet overwrites both files where the NodeSLO's `netQOSPolicy` is `terway-qos`. Under any other
policy it deletes both each time it syncs its pods (pkg/koordlet/runtimehooks/hooks/terwayqos in Koordinator).
"""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, replace

from netqos.model.health import Finding, error
from netqos_terway.findings import SUBJECT

CODE = "koordlet-terway-conflict"

HOLD_S = 600.0
"""How long the error outlasts the last write or deletion. netqos repairs the files, so they are no lasting evidence."""

_GLOBAL_TEXT = re.compile(rb"(hw_[tr]x_bps_max \d+\n){2}(offline_l[12]_[tr]x_bps_m(in|ax) \d+\n){8}")
_POD_TEXT = re.compile(rb'\{"[^"]+":\{"podName":"')


def is_koordlets(content: bytes) -> bool:
    """Recognise koordlet's formats: limits without the `online_*` keys, and pods as JSON without spaces."""
    return bool(_GLOBAL_TEXT.fullmatch(content) or _POD_TEXT.match(content))


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    """When the files were last found overwritten, and when deleted, in monotonic seconds."""

    written_s: float = -math.inf
    deleted_s: float = -math.inf
    deleted_before_s: float = -math.inf

    def after(self, now_s: float, *, is_written: bool, is_deleted: bool) -> Evidence:
        """Add the result of one check of the files."""
        evidence = replace(self, written_s=now_s) if is_written else self
        return replace(evidence, deleted_s=now_s, deleted_before_s=self.deleted_s) if is_deleted else evidence

    def findings(self, now_s: float) -> tuple[Finding, ...]:
        """Return the error while the evidence is recent. A single deletion is not reported: it may be a person's."""
        if now_s - self.written_s < HOLD_S:
            cause = (
                "koordlet overwrites global_bps_config and pod.json, because its feature gate TerwayQoS is on"
            )
        elif now_s - self.deleted_before_s < HOLD_S:
            cause = (
                "another process keeps deleting global_bps_config and pod.json, as koordlet does when its "
                "feature gate TerwayQoS is on and netQOSPolicy is not terway-qos"
            )
        else:
            return ()
        message = f"{cause}; terway-qos does not reliably get the limits of netqos"
        return (error(CODE, SUBJECT, message, hint="set TerwayQoS=false in koordlet's feature gates"),)
