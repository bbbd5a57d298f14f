"""Give a service's new limit a burst, so that its short responses keep the speed of the link. No I/O."""

from __future__ import annotations

from netqos.cli.kubectl.commands.recommend.suggestion import ABOVE_PEAK, Suggestion, round_up
from netqos.cli.kubectl.commands.recommend.usage import Use
from netqos.engine.pods.namespace_policy import permissions_in
from netqos.model.quantities import MIN_BURST_BYTES, bytes_per_s, format_bandwidth
from netqos.settings.values import Settings

_COST = "so the traffic of a peak second can take {ms} ms under the suggested limit"


def obstacle(settings: Settings, namespace: str) -> str:
    """Return the reason why a burst would have no effect in a namespace, or an empty string."""
    if not permissions_in(settings, namespace).rule.burst:
        return "policy.namespaces forbids bursts"
    return "the terway backend enforces no bursts" if settings.backends == ("terway",) else ""


def with_burst(
    suggestion: Suggestion, use: Use, *, current_bytes: int, ruled_out: str, is_cni_limit: bool
) -> Suggestion:
    """Add a burst that covers the regular peak second, and say what the limit costs where it may not apply.

    A limit above the peak second's mean still slows a response that was sent within a few milliseconds of it.
    """
    if (
        suggestion.reason
        or not suggestion.bps
        or not use.burst_bps
        or current_bytes >= bytes_per_s(use.burst_bps)
    ):
        return suggestion
    cost = _COST.format(ms=round(1000 * use.burst_bps / suggestion.bps))
    if ruled_out:
        return suggestion._replace(reason=f"{ruled_out}, {cost}")
    burst_bytes = round_up(max(ABOVE_PEAK * bytes_per_s(use.burst_bps), MIN_BURST_BYTES))
    if not suggestion.is_change:  # a patch would restart the pods
        return suggestion._replace(reason=f"a burst of {format_bandwidth(burst_bytes)} is missing, {cost}")
    return suggestion._replace(
        burst_bytes=burst_bytes,
        reason=f"a CNI that enforces this limit ignores the burst, {cost}" if is_cni_limit else "",
    )
