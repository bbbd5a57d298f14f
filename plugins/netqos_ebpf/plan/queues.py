"""Decide whether a device can have fq, which holds packets until their departure time."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from netqos.linux.root_qdisc import is_lossy, takeover_obstacles
from netqos.model.health import warning
from netqos_ebpf.plan.objects import FQ_FLOW_LIMIT, FQ_LIMIT, PRESENT, Layout, Observed, QdiscKey, Queues


@dataclass(frozen=True, slots=True)
class Obstacle:
    """The reason why a direction is policed, and the next step."""

    reason: str
    hint: str


NO_FQ: Final = Obstacle(
    "this kernel has no fq qdisc", "modprobe sch_fq (CONFIG_NET_SCH_FQ), or use the tc backend"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class QueuePlanner:
    """Adds fq to a layout. `takeover` lists the kinds of foreign root qdiscs that may be replaced."""

    layout: Layout
    observed: Observed
    has_fq: bool
    takeover: frozenset[str]

    def obstacle(self, ifindex: int) -> Obstacle | None:
        """Return why a device cannot have fq, or None if it has or can get it."""
        queues, name = self.observed.network.queues.get(ifindex), self.observed.network.device_name(ifindex)
        if not self.has_fq:
            return NO_FQ
        if queues is None or queues.root.owner == "ebpf" or queues.flow_limit is not None:
            return None
        root = queues.root
        if root.owner:
            reason = f"the root qdisc of {name} belongs to the {root.owner} backend"
            hint = "wait until netqosd has removed that backend; if it stays, see its findings in `netqosctl status`"
            return Obstacle(reason, hint)
        if kinds := takeover_obstacles(root, self.takeover):
            needed = ", ".join(sorted({*self.takeover, *kinds}))
            return Obstacle(
                f"the root qdisc {root.text} of {name} is not replaced, because {' and '.join(kinds.values())}",
                f"delete the qdisc, or allow replacing it with backendOptions.ebpf.takeover: [{needed}]",
            )
        return None

    def add(self, ifindex: int, *concerns: str) -> None:
        """Plan fq on a device without an obstacle. An fq that another program configured is used as it is."""
        queues, name = self.observed.network.queues.get(ifindex), self.observed.network.device_name(ifindex)
        if queues is not None and self._is_foreign_fq(queues):
            self._check_limits(queues, name)
            return
        if queues is not None and not queues.root.owner and is_lossy(queues.root):
            lost = "its classes and filters cannot be restored"
            message = f"the root qdisc {queues.root.text} is replaced as configured; {lost}"
            self.layout.findings.append(warning("taken-over-root", name, message))
        self.layout.add(QdiscKey(ifindex), PRESENT, *concerns)

    def _is_foreign_fq(self, queues: Queues) -> bool:
        is_configured = not queues.root.is_default and not queues.root.owner
        return is_configured and queues.flow_limit is not None and "fq" not in self.takeover

    def _check_limits(self, queues: Queues, name: str) -> None:
        if (queues.flow_limit or 0) < FQ_FLOW_LIMIT:
            self.layout.findings.append(
                warning(
                    "ebpf-fq-limits",
                    name,
                    f"its foreign fq has flow_limit {queues.flow_limit}, so a fast UDP flow may get less than its rate",
                    hint=f"set flow_limit {FQ_FLOW_LIMIT} and limit {FQ_LIMIT} on each queue, "
                    "or allow replacing the qdisc with backendOptions.ebpf.takeover: [fq]",
                )
            )
