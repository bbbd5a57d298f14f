"""Change pods during a fault, and check that a source catches up."""

from __future__ import annotations

from testbed.apiserver.kube import Kube
from tests.kube.followed import Followed

EGRESS = "koordinator.sh/egress-bandwidth"


def change(kube: Kube) -> None:
    """Make changes that the sources miss during a fault."""
    kube.annotate_pod("web", {EGRESS: "20M"})
    kube.create_pod("late", ips=["10.88.0.2"])


def has_caught_up(followed: Followed) -> bool:
    pods = followed.pods
    return set(pods) == {"web", "late"} and pods["web"].annotations == {EGRESS: "20M"}
