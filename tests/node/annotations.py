"""The annotations of a pod's limits."""

from __future__ import annotations

EGRESS, INGRESS = "koordinator.sh/egress-bandwidth", "koordinator.sh/ingress-bandwidth"
