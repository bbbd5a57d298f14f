"""Print the receive windows of the node and of a pod."""

from __future__ import annotations

from netqos.cli.client import Json
from netqos.cli.output.screen import Screen


def node_windows_text(windows: Json) -> str:
    """Say whether windows are active on the node, or why not."""
    if windows["reason"]:
        return f"{windows['state']}: {windows['reason']}"
    if windows["bounded_share"] is None:
        return f"{windows['state']}; no download in L2 has been measured lately"
    return f"{windows['state']}; they cover {windows['bounded_share']:.0%} of L2's downloads"


def show_node_windows(screen: Screen, windows: Json | None) -> None:
    """Print the node's line below its ingress."""
    if windows:
        screen.prose("  receive windows ", node_windows_text(windows), hang=4)


def show_pod_windows(screen: Screen, windows: Json | None, *, shows_all: bool) -> None:
    """Print how much of an L2 pod's download is bounded, and why the rest is left alone."""
    if not windows:
        return
    if windows["node"]["state"] in {"off", "unavailable"}:
        screen.line()
        screen.prose("receive windows ", node_windows_text(windows["node"]), hang=2)
    elif windows["bounded_share"] is not None:
        screen.line()
        screen.prose(f"receive windows cover {windows['bounded_share']:.0%} of its recent download", hang=2)
        for part in windows["left_alone"]:
            screen.prose(f"  {part['share']:.0%} is left alone: {part['text']}", hang=4)
    elif shows_all:
        screen.line()
        screen.prose("receive windows have nothing to do, because this pod has not downloaded lately", hang=2)
