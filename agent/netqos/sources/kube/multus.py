"""A pod's secondary interfaces, as Multus tells of them. Pure; never raises, whatever the text is.

Their addresses are told as not enforced, and never taken for the pod's: whoever may edit the pod may write that
annotation, and would hold somebody else's traffic to a limit of their own choice.
"""

from __future__ import annotations

from netqos.errors import Rejected
from netqos.model.health import Finding, info
from netqos.model.texts import shown
from netqos.settings.jsontext import load_json

NETWORK_STATUS = "k8s.v1.cni.cncf.io/network-status"
_NAMED = 3


def findings(status: object, subject: str) -> tuple[Finding, ...]:
    """One finding for a pod with secondary networks; `status` is the value of its `NETWORK_STATUS`, if any."""
    names = _secondary(status) if isinstance(status, str) else []
    if not names:
        return ()
    more = f" and {len(names) - _NAMED} more" if len(names) > _NAMED else ""
    named = ", ".join(map(shown, names[:_NAMED]))
    return (
        info(
            "secondary-network",
            subject,
            f"not enforced: its level and limits on the secondary network {named}{more}",
            hint="where the node routes that network, give the pod's address in it to a workload of the configuration",
        ),
    )


def _secondary(status: str) -> list[str]:
    """The names of all networks but the cluster's own, which is marked as the default."""
    try:
        listed = load_json(status)
    except Rejected:
        return []
    networks = [one for one in listed if isinstance(one, dict)] if isinstance(listed, list) else []
    return [
        one["name"] for one in networks if isinstance(one.get("name"), str) and one.get("default") is not True
    ]
